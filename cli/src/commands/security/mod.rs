//! Users, certificates, encryption keys and the audit trail.

pub mod audit;
pub mod authority;
pub mod ca;
pub mod data_path;
pub mod identity;
pub mod key;
pub mod login;
pub mod oidc;
pub mod totp;
