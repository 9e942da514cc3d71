//! How secrets are sealed: AES-256-GCM under the cluster's master key, which stands in a file of each instance and in no record.
//! M1: what was sealed as one secret can't be opened as another: its id is authenticated with it.
//! M2: no nonce is used for two contents: each is computed from id and content, so a change that is computed anew may seal again.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use data_encoding::HEXLOWER;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Of the longest key that is made for a volume: two of AES-256, as XTS takes them.
pub const KEY_BYTES_MAX: usize = 64;

pub struct MasterKey {
    name: String,
    contents: LessSafeKey,
    nonces: hmac::Key,
}

impl MasterKey {
    pub fn new(key: &[u8; 32]) -> MasterKey {
        let root = hmac::Key::new(hmac::HMAC_SHA256, key);
        let part = |purpose: &str| hmac::sign(&root, purpose.as_bytes());
        let contents = UnboundKey::new(&AES_256_GCM, part("contents").as_ref()).expect("SHA-256 gives 32 bytes");
        MasterKey {
            name: HEXLOWER.encode(&part("name").as_ref()[..8]),
            contents: LessSafeKey::new(contents),
            nonces: hmac::Key::new(hmac::HMAC_SHA256, part("nonces").as_ref()),
        }
    }

    /// Tells it from others, and nothing about it.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn nonce(&self, id: &str, content: &[u8]) -> [u8; NONCE_LEN] {
        let mut nonce = hmac::Context::with_key(&self.nonces);
        nonce.update(&(id.len() as u64).to_le_bytes());
        nonce.update(id.as_bytes());
        nonce.update(content);
        nonce.sign().as_ref()[..NONCE_LEN].try_into().expect("SHA-256 gives more")
    }

    pub fn seal(&self, id: &str, content: &[u8]) -> Sealed {
        let nonce = self.nonce(id, content);
        let mut sealed = content.to_vec();
        let done = self.contents.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(id.as_bytes()),
            &mut sealed,
        );
        done.expect("a secret is no 64 GiB long");
        Sealed { by: self.name.clone(), nonce: STANDARD.encode(nonce), content: STANDARD.encode(sealed) }
    }

    /// `None`: it is not what was sealed, or not by this key.
    pub fn open(&self, id: &str, sealed: &Sealed) -> Option<Vec<u8>> {
        let nonce: [u8; NONCE_LEN] = STANDARD.decode(&sealed.nonce).ok()?.try_into().ok()?;
        let mut content = STANDARD.decode(&sealed.content).ok()?;
        let nonce = Nonce::assume_unique_for_key(nonce);
        let len = self.contents.open_in_place(nonce, Aad::from(id.as_bytes()), &mut content).ok()?.len();
        content.truncate(len);
        Some(content)
    }
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MasterKey").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The content of a secret as it is kept.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    /// The name of the master key.
    pub by: String,
    /// In Base64, as the next.
    nonce: String,
    content: String,
}

impl Sealed {
    /// Of its record.
    pub(super) fn bytes(&self) -> usize {
        self.content.len()
    }
}

impl fmt::Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealed").field("by", &self.by).finish_non_exhaustive()
    }
}

/// By what a change seals secrets and makes keys.
pub struct Sealer<'a> {
    pub master: &'a MasterKey,
    seed: hmac::Key,
}

impl<'a> Sealer<'a> {
    /// `random`: of the kernel, for this change alone.
    pub fn new(master: &'a MasterKey, random: &[u8; 32]) -> Sealer<'a> {
        Sealer { master, seed: hmac::Key::new(hmac::HMAC_SHA512, random) }
    }

    /// A new key, another one for each id.
    pub(super) fn key(&self, id: &str) -> [u8; KEY_BYTES_MAX] {
        hmac::sign(&self.seed, id.as_bytes()).as_ref().try_into().expect("SHA-512 gives 64 bytes")
    }
}

impl fmt::Debug for Sealer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealer").field("master", self.master).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_opened_as_what_it_was_sealed_and_by_the_same_master_key_alone() {
        let master = MasterKey::new(&[7; 32]);
        let sealed = master.seal("a", b"content");
        assert_eq!(master.open("a", &sealed).as_deref(), Some(&b"content"[..]));
        assert_eq!(master.open("b", &sealed), None);
        let other = MasterKey::new(&[8; 32]);
        assert_ne!(other.name(), master.name());
        assert_eq!(other.open("a", &sealed), None);
        for field in ["nonce", "content"] {
            let mut forged = serde_json::to_value(&sealed).expect("JSON");
            let text = forged[field].as_str().expect("text").to_owned();
            forged[field] = format!("{}{}", if text.starts_with('A') { 'B' } else { 'A' }, &text[1..]).into();
            assert_eq!(master.open("a", &serde_json::from_value(forged).expect("the same form")), None, "{field}");
        }
    }

    #[test]
    fn no_nonce_serves_two_contents() {
        let master = MasterKey::new(&[7; 32]);
        let nonces = [("a", "x"), ("a", "y"), ("b", "x"), ("ax", "")];
        let nonces = nonces.map(|(id, content)| master.seal(id, content.as_bytes()).nonce);
        assert!((1..nonces.len()).all(|at| !nonces[..at].contains(&nonces[at])), "{nonces:?}");
    }

    #[test]
    fn nothing_secret_is_in_what_is_logged() {
        let master = MasterKey::new(&[7; 32]);
        let sealed = master.seal("a", b"content");
        let logged = format!("{master:?} {sealed:?} {:?}", Sealer::new(&master, &[1; 32]));
        assert!(!logged.contains(&sealed.content) && !logged.contains("7, 7"), "{logged}");
    }
}
