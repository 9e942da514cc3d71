//! Outgoing HTTP requests: TLS settings, PEM files and proxies.

pub mod https;
pub mod proxy;
