//! `ashlar_types::capability`.

use super::{ProtoError, required};
use crate::proto;
use ashlar_types::KeyNumber;
use ashlar_types::capability::{Capability, KeyRing, Secret, Signature};

fn secret(field: &'static str, bytes: &[u8]) -> Result<Secret, ProtoError> {
    let wrong = |_| ProtoError::Length { field, found: bytes.len(), expected: size_of::<Secret>() };
    bytes.try_into().map(Secret).map_err(wrong)
}

fn signature(field: &'static str, signature: Option<proto::Signature>) -> Result<Signature, ProtoError> {
    let signature = required(field, signature)?;
    Ok(Signature { key: KeyNumber(signature.key), tag: secret(field, &signature.tag)? })
}

impl From<Capability> for proto::Capability {
    fn from(c: Capability) -> Self {
        let signature = |s: Signature| Some(proto::Signature { key: s.key.0, tag: s.tag.0.to_vec() });
        proto::Capability { layers_only: c.layers_only, session: signature(c.session), stack: signature(c.stack) }
    }
}

impl TryFrom<proto::Capability> for Capability {
    type Error = ProtoError;
    fn try_from(c: proto::Capability) -> Result<Self, ProtoError> {
        Ok(Capability {
            layers_only: c.layers_only,
            session: signature("Capability.session", c.session)?,
            stack: signature("Capability.stack", c.stack)?,
        })
    }
}

impl From<KeyRing> for proto::KeyRing {
    fn from(k: KeyRing) -> Self {
        let [previous, current, next] = [k.previous, k.current, k.next].map(|key| key.0.to_vec());
        proto::KeyRing { number: k.number.0, previous, current, next }
    }
}

impl TryFrom<proto::KeyRing> for KeyRing {
    type Error = ProtoError;
    fn try_from(k: proto::KeyRing) -> Result<Self, ProtoError> {
        Ok(KeyRing {
            number: KeyNumber(k.number),
            previous: secret("KeyRing.previous", &k.previous)?,
            current: secret("KeyRing.current", &k.current)?,
            next: secret("KeyRing.next", &k.next)?,
        })
    }
}
