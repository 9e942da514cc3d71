//! Tokens: who, for what, until when, signed. Every instance can check them without asking anybody, and nothing is kept for one.
//! Signed rather than kept: a sign-in would otherwise be a write of the metadata service, and its end another (docs/guide/security.md#api-tokens-and-keys).
//! What they allow is not in them: access.rs computes it from the documents as they are.

use super::Scope;
use crate::core::{Document, State, Time};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};

/// As Keystone's.
pub const LIFETIME_SECONDS: i64 = 3600;
/// A key signs for so long; then the next one does, and it goes once all tokens that it has signed have ended.
const KEY_SECONDS: i64 = 7 * 24 * 3600;
/// Of a token, before it is looked at.
const BYTES_MAX: usize = 2048;
const SECOND: i64 = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    #[serde(rename = "u")]
    pub user_id: String,
    #[serde(rename = "s")]
    pub scope: Scope,
    #[serde(rename = "m")]
    pub methods: Vec<String>,
    #[serde(rename = "i")]
    pub issued_at: Time,
    #[serde(rename = "e")]
    pub expires_at: Time,
    /// Of this token alone.
    #[serde(rename = "a")]
    pub audit_id: String,
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub application_credential_id: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct SigningKey {
    id: String,
    secret: String,
    pub created_at: Time,
}

impl std::fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SigningKey").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Document for SigningKey {
    const KIND: &'static str = "identity-key";
    const NAME: &'static str = "signing key";
    fn id(&self) -> &str {
        &self.id
    }
}

/// A token that was given back before its end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Revoked {
    /// The token's audit id.
    pub id: String,
    /// Of the token; then this can go.
    pub expires_at: Time,
}

impl Document for Revoked {
    const KIND: &'static str = "identity-revoked";
    const NAME: &'static str = "revoked token";
    fn id(&self) -> &str {
        &self.id
    }
}

impl SigningKey {
    /// `random`: of the kernel.
    pub fn new(id: String, random: &[u8; 32], now: Time) -> SigningKey {
        SigningKey { id, secret: URL_SAFE_NO_PAD.encode(random), created_at: now }
    }

    fn hmac(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.secret.as_bytes())
    }

    /// `KEY.CLAIMS.SIGNATURE`
    pub fn sign(&self, claims: &Claims) -> String {
        let claims = serde_json::to_vec(claims).expect("our own structures have a JSON form");
        let signed = format!("{}.{}", self.id, URL_SAFE_NO_PAD.encode(claims));
        let signature = hmac::sign(&self.hmac(), signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    /// Whether it signs no new tokens any more.
    pub fn is_old(&self, now: Time) -> bool {
        now.0 - self.created_at.0 > KEY_SECONDS * SECOND
    }

    /// Whether everything that it has signed has ended.
    pub fn is_spent(&self, now: Time) -> bool {
        now.0 - self.created_at.0 > (KEY_SECONDS + 2 * LIFETIME_SECONDS) * SECOND
    }
}

/// The one that signs. `None` before the first sign-in, and when the last is old.
pub fn signing_key(state: &State, now: Time) -> Option<&SigningKey> {
    state.all::<SigningKey>().map(|key| &**key).filter(|key| !key.is_old(now)).max_by_key(|key| key.created_at)
}

/// What a token says, if it was signed here, has not ended, and was not given back.
pub fn read(state: &State, token: &str, now: Time) -> Option<Claims> {
    if token.len() > BYTES_MAX {
        return None;
    }
    let (signed, signature) = token.rsplit_once('.')?;
    let (key, claims) = signed.split_once('.')?;
    let key = state.get::<SigningKey>(key)?;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    hmac::verify(&key.hmac(), signed.as_bytes(), &signature).ok()?;
    let claims: Claims = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).ok()?).ok()?;
    (claims.expires_at > now && state.get::<Revoked>(&claims.audit_id).is_none()).then_some(claims)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims() -> Claims {
        Claims {
            user_id: "u".into(),
            scope: Scope::Project("p".into()),
            methods: vec!["password".into()],
            issued_at: Time(1),
            expires_at: Time(100),
            audit_id: "a".into(),
            application_credential_id: None,
        }
    }

    fn state(key: &SigningKey) -> State {
        let mut state = State::new();
        let value = serde_json::to_vec(key).expect("JSON");
        state.put(&format!("identity-key/{}", key.id), &value).expect("readable");
        state
    }

    #[test]
    fn a_token_is_read_until_it_ends_and_not_when_anything_in_it_was_changed() {
        let key = SigningKey::new("k".into(), &[1; 32], Time(0));
        let state = state(&key);
        let token = key.sign(&claims());
        assert_eq!(read(&state, &token, Time(99)), Some(claims()));
        assert_eq!(read(&state, &token, Time(100)), None);
        for at in 0..token.len() {
            let mut forged = token.clone().into_bytes();
            forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
            // The last character has bits that mean nothing; then it isn't accepted either, being no valid text.
            assert_eq!(read(&state, &String::from_utf8(forged).expect("text"), Time(99)), None, "at {at}");
        }
        let other = SigningKey::new("k".into(), &[2; 32], Time(0));
        assert_eq!(read(&state, &other.sign(&claims()), Time(99)), None);
    }

    #[test]
    fn a_key_stays_until_its_last_token_has_ended() {
        let key = SigningKey::new("k".into(), &[1; 32], Time(0));
        let at = |seconds: i64| Time(seconds * SECOND);
        assert!(signing_key(&state(&key), at(KEY_SECONDS)).is_some());
        assert!(signing_key(&state(&key), at(KEY_SECONDS + 1)).is_none());
        assert!(!key.is_spent(at(KEY_SECONDS + LIFETIME_SECONDS + 1)));
        assert!(key.is_spent(at(KEY_SECONDS + 2 * LIFETIME_SECONDS + 1)));
    }
}
