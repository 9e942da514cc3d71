//! Join tokens: `ashlar1-`, then in base64url: cluster (16 bytes), hash of the CA's certificate (32), secret (16), the host's name and the
//! metadata nodes' addresses with spaces between them, and 4 bytes of the hash of all that, which tell a bad copy from a wrong token.
//! Roles and expiry are not in it: the cluster keeps them ([`crate::hosts`]).

use crate::tls::{self, Verifier};
use crate::{Credentials, Fingerprint, Role, TrustError};
use ashlar_types::{ClusterId, Name};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

const PREFIX: &str = "ashlar1-";

#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub cluster: ClusterId,
    pub authority: Fingerprint,
    pub secret: [u8; 16],
    pub host: Name,
    /// `HOST:PORT` each.
    pub mds: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not a join token, or it is incomplete; copy the whole token that `ashlar init` or `ashlar host add` printed"
)]
pub struct TokenError;

impl JoinToken {
    /// For the cluster and the CA that `inviter` trusts.
    pub fn draw(inviter: &Credentials, host: Name, mds: Vec<String>) -> Result<JoinToken, TrustError> {
        let secret = ring::rand::generate(&ring::rand::SystemRandom::new()).map_err(|_| TrustError::Random)?.expose();
        Ok(JoinToken { cluster: inviter.identity().cluster, authority: inviter.authority(), secret, host, mds })
    }

    /// Accepts only metadata nodes of the token's cluster and CA, so that nobody else hears the secret.
    pub fn client_config(&self) -> Arc<rustls::ClientConfig> {
        let JoinToken { cluster, authority, .. } = *self;
        tls::client(Verifier { cluster, authorities: vec![authority], role: Some(Role::Mds), is_mandatory: true }, None)
    }

    /// Tells tokens apart without revealing them.
    pub fn id(&self) -> u64 {
        u64::from_be_bytes(*Fingerprint::of(self.encode().as_bytes()).0.first_chunk().expect("a hash has 32 bytes"))
    }

    pub fn encode(&self) -> String {
        let words = format!("{} {}", self.host, self.mds.join(" "));
        let mut bytes = [&self.cluster.0.to_be_bytes()[..], &self.authority.0, &self.secret, words.as_bytes()].concat();
        bytes.extend_from_slice(&Fingerprint::of(&bytes).0[..4]);
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    fn decode(text: &str) -> Option<JoinToken> {
        let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(PREFIX)?).ok()?;
        let (whole, check) = bytes.split_last_chunk::<4>()?;
        let (cluster, rest) = whole.split_first_chunk()?;
        let (authority, rest) = rest.split_first_chunk()?;
        let (secret, rest) = rest.split_first_chunk()?;
        let (host, mds) = std::str::from_utf8(rest).ok()?.split_once(' ')?;
        let token = JoinToken {
            cluster: ClusterId(u128::from_be_bytes(*cluster)),
            authority: Fingerprint(*authority),
            secret: *secret,
            host: host.parse().ok()?,
            mds: mds.split(' ').map(str::to_owned).collect(),
        };
        Fingerprint::of(whole).0.starts_with(check).then_some(token)
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;
    fn from_str(text: &str) -> Result<JoinToken, TokenError> {
        JoinToken::decode(text.trim()).ok_or(TokenError)
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("cluster", &self.cluster).field("host", &self.host).finish_non_exhaustive()
    }
}
