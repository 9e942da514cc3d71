//! Pairing tokens: `ashlar-peer1-`, then in base64 the cluster id (16 bytes), the hash of its certificate (32), the
//! secret (16), the endpoint's address, and a checksum (4), which tells a bad copy from a wrong token.

use crate::tls::Identity;
use crate::{LinkError, check_endpoint};
use ashlar_trust::Fingerprint;
use ashlar_types::ClusterId;
use base64::Engine;
// This alphabet has no hyphen, so no piece of a wrapped token looks like an option.
use base64::engine::general_purpose::STANDARD_NO_PAD;
use std::fmt;
use std::str::FromStr;

const PREFIX: &str = "ashlar-peer1-";
const CHECKSUM_BYTES: usize = 4;

pub(crate) type Secret = [u8; 16];

#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    pub(crate) inviter: Identity,
    pub(crate) secret: Secret,
    pub(crate) address: String,
}

impl Token {
    /// The endpoint of the inviting cluster.
    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn encode(&self) -> String {
        let Identity { cluster, certificate } = self.inviter;
        let mut bytes = [&cluster.0.to_be_bytes()[..], &certificate.0, &self.secret, self.address.as_bytes()].concat();
        bytes.extend_from_slice(&Fingerprint::of(&bytes).0[..CHECKSUM_BYTES]);
        format!("{PREFIX}{}", STANDARD_NO_PAD.encode(bytes))
    }

    fn decode(text: &str) -> Option<Token> {
        let bytes = STANDARD_NO_PAD.decode(text.strip_prefix(PREFIX)?).ok()?;
        let (body, _) = bytes
            .split_last_chunk::<CHECKSUM_BYTES>()
            .filter(|(body, sum)| Fingerprint::of(body).0.starts_with(*sum))?;
        let (cluster, body) = body.split_first_chunk()?;
        let (certificate, body) = body.split_first_chunk()?;
        let (secret, address) = body.split_first_chunk()?;
        let address = String::from_utf8(address.to_vec()).ok().filter(|address| check_endpoint(address).is_ok())?;
        let inviter =
            Identity { cluster: ClusterId(u128::from_be_bytes(*cluster)), certificate: Fingerprint(*certificate) };
        Some(Token { inviter, secret: *secret, address })
    }
}

impl FromStr for Token {
    type Err = LinkError;

    /// Ignores what mail, chat and editors add, such as line breaks and quotes. The checksum catches real damage.
    fn from_str(text: &str) -> Result<Token, LinkError> {
        let text: String = text.chars().filter(|c| c.is_ascii_alphanumeric() || "+/-".contains(*c)).collect();
        Token::decode(&text).ok_or(LinkError::Token)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("address", &self.address).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> Token {
        let inviter = Identity { cluster: ClusterId(u128::MAX - 1), certificate: Fingerprint::of(b"certificate") };
        Token { inviter, secret: [0xfb; 16], address: "east.example:7380".into() }
    }

    #[test]
    fn a_token_survives_wrapping_and_quoting() {
        let text = token().encode();
        for at in 0..text.len() {
            let pasted = format!("\u{feff} \"{}\r\n> \u{a0}{}\"\n", &text[..at], &text[at..]);
            assert_eq!(pasted.parse().ok(), Some(token()));
        }
    }

    #[test]
    fn a_truncated_or_mistyped_token_is_refused() {
        let text = token().encode();
        for (at, right) in text.char_indices() {
            let mistyped = format!("{}{}{}", &text[..at], if right == 'A' { 'B' } else { 'A' }, &text[at + 1..]);
            assert!(mistyped.parse::<Token>().is_err() && text[..at].parse::<Token>().is_err(), "{at}");
        }
    }
}
