//! The capability keys that OSDs use, which are derived from the stored keys and the sealing key.

use ashlar_seal::Key;
use ashlar_types::capability::{KeyRing, Secret};
use ashlar_types::control::AttachGrant;
use ashlar_types::{ClusterId, KeyNumber};

pub(super) fn derive(stored: &KeyRing, from: KeyNumber, key: &Secret) -> KeyRing {
    let key = Key::new(key.0).subkey("capabilities");
    let usable = |number: u64, stored: Secret| if number < from.0 { stored } else { Secret(key.hash(&stored.0)) };
    KeyRing {
        number: stored.number,
        previous: usable(stored.number.0.saturating_sub(1), stored.previous),
        current: usable(stored.number.0, stored.current),
        next: usable(stored.number.0 + 1, stored.next),
    }
}

/// Keeps the number of the key, so that a grant that has waited through a rotation does not last longer.
pub(super) fn sign_again(grant: &mut AttachGrant, cluster: ClusterId, ring: &KeyRing) {
    let Some(old) = grant.capability.as_deref().copied() else { return };
    let current = match ring.number.0.checked_sub(old.session.key.0) {
        Some(0) => ring.current,
        Some(1) => ring.previous,
        _ => return,
    };
    let signer = KeyRing { number: old.session.key, current, ..*ring };
    grant.capability = Some(Box::new(ashlar_wire::capability_of(grant, old.layers_only, cluster, &signer)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_key_changes_while_it_is_in_the_ring() {
        let [previous, current, next, key] = [0, 1, 2, 9].map(|byte| Secret([byte; 32]));
        let mut stored = KeyRing { number: KeyNumber(1), previous, current, next };
        let mut used = derive(&stored, KeyNumber(3), &key);
        assert_eq!(used, stored);
        for byte in 3..7 {
            stored = stored.rotated(Secret([byte; 32]));
            let after = derive(&stored, KeyNumber(3), &key);
            assert_eq!(after, used.rotated(after.next));
            assert_ne!(after.next, stored.next);
            used = after;
        }
    }
}
