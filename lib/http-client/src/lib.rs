//! The HTTP client of all outgoing requests, with its TLS settings, proxies and limits.

mod body;
mod client;
mod connection;
mod error;
pub mod https;
pub mod proxy;

pub use body::{BodyReader, read_body};
pub use client::{Client, Limits, Options, is_http_url};
pub use connection::Connection;
pub use error::{HttpError, within};
