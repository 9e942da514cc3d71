//! NVMe's PSK identities, and the derivation of the TLS key for an identity from the configured key.

use super::hello::Offer;
use crate::protocol::auth::{Hash, is_same_mac};
use ashlar_types::nvme::Key;
use base64::prelude::{BASE64_STANDARD, Engine};
use openssl::error::ErrorStack;
use openssl::sha::sha256;

/// The length of an HKDF context must fit in a byte, and OpenSSL's callback takes hardly more.
const IDENTITY_BYTES_MAX: usize = 255;
const KEY_BYTES: u8 = 32;

#[derive(Debug)]
pub(in crate::server) struct Identity {
    pub host: String,
    pub subsystem: String,
    pub(super) text: String,
    /// Whether this is version 1, which ends with a digest of the key.
    has_digest: bool,
    binder: Vec<u8>,
    transcript_hash: [u8; 32],
}

/// How the inputs of HKDF-Expand-Label are encoded.
#[derive(Clone, Copy, Debug)]
pub(super) enum Derivation {
    Specified,
    /// libnvme before 1.16 omits the lengths of the label and the context, and has a little-endian output length.
    OldLibnvme,
}

impl Derivation {
    /// One block of HKDF's output is a whole key.
    fn expand(self, secret: &[u8], label: &str, context: &[u8]) -> Result<Vec<u8>, ErrorStack> {
        let label = format!("tls13 {label}").into_bytes();
        let prefix = match self {
            Derivation::Specified => [&[0, KEY_BYTES, label.len() as u8], &label[..], &[context.len() as u8]].concat(),
            Derivation::OldLibnvme => [&[KEY_BYTES, 0], &label[..]].concat(),
        };
        Hash::Sha256.hmac(secret, &[&prefix, context, &[1]])
    }

    fn extract_and_expand(self, key: &[u8], label: &str, context: &[u8]) -> Result<Vec<u8>, ErrorStack> {
        self.expand(&Hash::Sha256.hmac(&[0; 32], &[key])?, label, context)
    }
}

impl Identity {
    pub(super) fn parse(offer: &Offer) -> Option<Identity> {
        let text = str::from_utf8(offer.identity).ok().filter(|text| text.len() <= IDENTITY_BYTES_MAX)?;
        let (host, subsystem, has_digest) = match text.split(' ').collect::<Vec<_>>()[..] {
            ["NVMe0R01", host, subsystem] => (host.into(), subsystem.into(), false),
            ["NVMe1R01", host, subsystem, _] => (host.into(), subsystem.into(), true),
            _ => return None,
        };
        let (binder, transcript_hash) = (offer.binder.into(), sha256(offer.transcript));
        Some(Identity { host, subsystem, text: text.into(), has_digest, binder, transcript_hash })
    }

    /// An identity does not say which derivation the host used, but only the right key reproduces the binder.
    pub(super) fn matching_psk(&self, key: &Key) -> Result<Option<Vec<u8>>, ErrorStack> {
        for derivation in [Derivation::Specified, Derivation::OldLibnvme] {
            let psk = self.psk(key, derivation)?;
            let binder_key = Derivation::Specified.extract_and_expand(&psk, "ext binder", &sha256(&[]))?;
            let finished_key = Derivation::Specified.expand(&binder_key, "finished", &[])?;
            if is_same_mac(&self.binder, &Hash::Sha256.hmac(&finished_key, &[&self.transcript_hash])?) {
                return Ok(Some(psk));
            }
        }
        Ok(None)
    }

    pub(super) fn psk(&self, key: &Key, derivation: Derivation) -> Result<Vec<u8>, ErrorStack> {
        let retained = self.retained(key, derivation)?;
        let context = if self.has_digest { format!("01 {}", self.digest(&retained)?) } else { self.text.clone() };
        derivation.extract_and_expand(&retained, "nvme-tls-psk", context.as_bytes())
    }

    pub(super) fn retained(&self, key: &Key, derivation: Derivation) -> Result<Vec<u8>, ErrorStack> {
        match key.hash {
            0 => Ok(key.bytes.clone()),
            _ => derivation.extract_and_expand(&key.bytes, "HostNQN", self.host.as_bytes()),
        }
    }

    pub(super) fn digest(&self, retained: &[u8]) -> Result<String, ErrorStack> {
        let names = format!("{} {} NVMe-over-Fabrics", self.host, self.subsystem);
        Ok(BASE64_STANDARD.encode(Hash::Sha256.hmac(retained, &[names.as_bytes()])?))
    }
}
