//! What is signed, as bytes, and the signature itself: HMAC-SHA-256.
//! Different claims have different bytes: each begins with the cluster and its kind, and fields have one encoding (F3).

use crate::field::Field;
use crate::message::{ClientHello, Scope, Stack};
use ashlar_types::capability::{Capability, KeyRing, Secret, Signature};
use ashlar_types::control::AttachGrant;
use ashlar_types::{BootId, ClusterId, OsdId, SessionId};
use bytes::BytesMut;
use ring::hmac;

/// What a peer says of itself.
#[derive(Clone, Copy, Debug)]
pub enum Claim<'a> {
    Session(&'a ClientHello, Scope),
    /// This session may name this stack.
    Stack(&'a ClientHello, Scope, &'a Stack),
    /// Names the receiver, so that it opens no other OSD.
    Osd {
        id: OsdId,
        boot: BootId,
        to: OsdId,
    },
}

/// Why a signature doesn't count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("its signature is missing or wrong")]
    Forged,
    #[error("the key that signed it has expired")]
    Expired,
    #[error("the key that signed it is not known here yet")]
    UnknownKey,
}

impl Claim<'_> {
    pub fn sign(self, cluster: ClusterId, keys: &KeyRing) -> Signature {
        Signature { key: keys.number, tag: derive_key(&keys.current, &self.bytes(cluster)) }
    }

    /// Compares in constant time.
    pub fn verify(self, cluster: ClusterId, keys: &KeyRing, signature: &Signature) -> Result<(), Rejection> {
        let key = match i128::from(signature.key.0) - i128::from(keys.number.0) {
            ..-1 => return Err(Rejection::Expired),
            -1 => &keys.previous,
            0 => &keys.current,
            1 => &keys.next,
            2.. => return Err(Rejection::UnknownKey),
        };
        hmac::verify(&hmac_key(key), &self.bytes(cluster), &signature.tag.0).map_err(|_| Rejection::Forged)
    }

    fn bytes(self, cluster: ClusterId) -> BytesMut {
        let mut out = BytesMut::with_capacity(128);
        cluster.put(&mut out);
        match self {
            Claim::Session(client, scope) => {
                1u8.put(&mut out);
                put_session(client, scope, &mut out);
            }
            Claim::Stack(client, scope, stack) => {
                2u8.put(&mut out);
                put_session(client, scope, &mut out);
                stack.put(&mut out);
            }
            Claim::Osd { id, boot, to } => {
                3u8.put(&mut out);
                id.put(&mut out);
                boot.put(&mut out);
                to.put(&mut out);
            }
        }
        out
    }
}

/// A grant that names no session is valid for any drawn one. It is not valid for an attachment's session, whose connection a hello would replace.
fn put_session(client: &ClientHello, scope: Scope, out: &mut BytesMut) {
    let session = if client.session.is_drawn() { SessionId(0) } else { client.session };
    ClientHello { session, ..*client }.put(out);
    scope.put(out);
}

/// Signs a grant.
pub fn capability_of(grant: &AttachGrant, layers_only: bool, cluster: ClusterId, keys: &KeyRing) -> Capability {
    let (client, scope) = (ClientHello::from(grant), Scope { pool: grant.pool, layers_only });
    let stack = Stack { revision: grant.stack_revision, layers: grant.layers.clone() };
    Capability {
        layers_only,
        session: Claim::Session(&client, scope).sign(cluster, keys),
        stack: Claim::Stack(&client, scope, &stack).sign(cluster, keys),
    }
}

/// A secret for each `context`, which tells nothing of `from` or of the others.
pub fn derive_key(from: &Secret, context: &[u8]) -> Secret {
    Secret(hmac::sign(&hmac_key(from), context).as_ref().try_into().expect("SHA-256 gives 32 bytes"))
}

fn hmac_key(key: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &key.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{AttachmentId, Generation, KeyNumber, LayerId, PoolId, StackRevision, VolumeId};

    /// Signer and verifier may be of different versions. The tags were computed with Python's `hmac`, from the layout in docs/internals/protocol.md.
    #[test]
    fn the_signed_bytes_never_change() {
        let [previous, current, next] = [1, 2, 3].map(|byte| Secret([byte; 32]));
        let keys = KeyRing { number: KeyNumber(1), previous, current, next };
        let (session, volume, attachment, generation) = (SessionId(2), VolumeId(3), AttachmentId(4), Generation(5));
        let client = ClientHello { session, volume, attachment, generation, read_only: true };
        let scope = Scope { pool: PoolId(6), layers_only: false };
        let stack = Stack { revision: StackRevision(7), layers: vec![LayerId(9), LayerId(8)] };
        let tag = |claim: Claim<'_>| claim.sign(ClusterId(1), &keys).tag.0.map(|byte| format!("{byte:02x}")).concat();
        assert_eq!(
            tag(Claim::Session(&client, scope)),
            "2f79780018a7c243154a764330120efe12e24dec797752cc7c0ec1c821d28a5a"
        );
        assert_eq!(
            tag(Claim::Stack(&client, scope, &stack)),
            "0e25a9f99290c022febea09e9487bbb182dcac0a44519ea6a21661fe2abc3ac7"
        );
        assert_eq!(
            tag(Claim::Osd { id: OsdId(2), boot: BootId(3), to: OsdId(4) }),
            "50eb78083c6b8afeb9da5050846fa0c284dcb6753165577a0909e86088248478"
        );
    }
}
