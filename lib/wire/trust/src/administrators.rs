//! The users who may administer the cluster through the API, and their tickets (docs/internals/security.md#tickets).
//!
//! The `api` role cannot write these records, and none of them is enough to make a ticket.

use crate::{Fingerprint, TrustError, password};
use ashlar_types::Revision;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use std::fmt;

/// By domain and name: an [`Administrator`].
pub const ADMINISTRATORS: &str = "trust-admin/";
/// By the hash of the ticket: a [`TicketRecord`].
pub const TICKETS: &str = "trust-ticket/";
/// The name of the domain that users are in unless they name another.
pub const DEFAULT_DOMAIN: &str = "Default";
/// The user whom the built-in identity service creates first.
pub const FIRST_USER: &str = "admin";
/// A longer password does not fit into a sign-in request.
pub const PASSWORD_BYTES_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Administrator {
    pub domain: String,
    pub user: String,
    /// The hash of the password. It is empty in the replies of the metadata service.
    pub verifier: String,
}

impl Administrator {
    /// Hashes the password, which blocks for about 20 ms.
    pub fn new(domain: &str, user: &str, password: &str) -> Result<Administrator, TrustError> {
        let verifier = password::hash(password, &random::<16>()?);
        Ok(Administrator { domain: domain.to_owned(), user: user.to_owned(), verifier })
    }

    pub fn key(&self) -> String {
        key(&self.domain, &self.user)
    }
}

impl fmt::Display for Administrator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let printable = |name: &str| name.replace(char::is_control, "?");
        f.write_str(&printable(&self.user))?;
        if !self.domain.eq_ignore_ascii_case(DEFAULT_DOMAIN) {
            write!(f, " of the domain {}", printable(&self.domain))?;
        }
        Ok(())
    }
}

/// Returns the key of a user's record. As in the identity service, case matters only in the user's name.
pub fn key(domain: &str, user: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    let escaped = |name: &str| name.bytes().map(escape).collect::<String>();
    format!("{ADMINISTRATORS}{}/{}", escaped(&domain.to_ascii_lowercase()), escaped(user))
}

/// The secret that an administrator gets for the password.
#[derive(Clone)]
pub struct Ticket(pub String);

impl Ticket {
    pub fn draw() -> Result<Ticket, TrustError> {
        Ok(Ticket(URL_SAFE_NO_PAD.encode(random::<32>()?)))
    }

    pub fn key(&self) -> String {
        format!("{TICKETS}{}", URL_SAFE_NO_PAD.encode(Fingerprint::of(self.0.as_bytes()).0))
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket").finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TicketRecord {
    /// The key of the holder's record.
    pub administrator: String,
    /// The revision of that record, so that any change to it ends the ticket.
    pub revision: Revision,
    /// Seconds since 1970.
    pub expires_at: u64,
}

fn random<const N: usize>() -> Result<[u8; N], TrustError> {
    use ring::rand::{SecureRandom, SystemRandom};
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| TrustError::Random)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_users_never_share_a_key() {
        assert_eq!(key("Default", "Ann é"), "trust-admin/default/Ann%20%C3%A9");
        assert_ne!(key("a/b", "c"), key("a", "b/c"));
        assert_ne!(key("a", "%20"), key("a", " "));
    }
}
