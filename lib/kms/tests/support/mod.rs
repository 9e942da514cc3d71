//! What every store must do.

use ashlar_kms::{KeyStores, KmsError, random_key};
use ashlar_types::ClusterId;
use ashlar_types::encryption::KeyStore;

pub const CLUSTER: ClusterId = ClusterId(0x0123_4567_89ab_cdef << 64);
pub const CONTEXT: &[u8] = b"cluster and volume id 01";

/// Asserts that a call fails with an error of this pattern.
macro_rules! assert_fails {
    ($result:expr, $pattern:pat $(if $guard:expr)?) => {
        match $result {
            Err($pattern) $(if $guard)? => {}
            other => panic!("expected {}, got {other:?}", stringify!($pattern)),
        }
    };
}
pub(crate) use assert_fails;

/// Creates two master keys and destroys the first. Returns the name of the second.
pub async fn check_life_cycle(stores: &KeyStores, store: &KeyStore) -> String {
    fn sendable<F: Future + Send>(future: F) -> F {
        future
    }
    let old = sendable(stores.create(store, CLUSTER)).await.unwrap();
    let new = stores.create(store, CLUSTER).await.unwrap();
    assert!(old.starts_with("ashlar-01234567-") && old != new, "{old} {new}");

    let key = random_key();
    let wrapped = sendable(stores.wrap(store, &old, CONTEXT, &key)).await.unwrap();
    assert!(!wrapped.windows(8).any(|part| key.to_bytes().windows(8).any(|plain| plain == part)));
    assert_eq!(sendable(stores.unwrap(store, &old, CONTEXT, &wrapped)).await.unwrap(), key);

    assert_fails!(stores.unwrap(store, &new, CONTEXT, &wrapped).await, KmsError::WrongKey { .. });
    for context in [&b"cluster and volume id 02"[..], &CONTEXT[1..], b""] {
        assert_fails!(stores.unwrap(store, &old, context, &wrapped).await, KmsError::WrongKey { .. });
    }
    let mut damaged = vec![Vec::new(), wrapped[..12].to_vec(), wrapped[..wrapped.len() - 1].to_vec()];
    for (at, bits) in [(0, 1), (7, 1), (40, 1), (40, 0x80)] {
        damaged.push(wrapped.clone());
        damaged.last_mut().unwrap()[at] ^= bits;
    }
    // Vault takes version 0 for version 1, so that change is harmless.
    for bytes in damaged.iter().filter(|bytes| !bytes.starts_with(b"vault:v0:")) {
        assert_fails!(stores.unwrap(store, &old, CONTEXT, bytes).await, KmsError::WrongKey { .. });
    }

    let rewrapped = stores.wrap(store, &new, CONTEXT, &key).await.unwrap();
    for _ in 0..2 {
        sendable(stores.destroy(store, &old)).await.unwrap();
        assert_fails!(stores.wrap(store, &old, CONTEXT, &key).await, KmsError::KeyMissing { .. });
        assert_fails!(stores.unwrap(store, &old, CONTEXT, &wrapped).await, KmsError::KeyMissing { .. });
    }
    assert_eq!(stores.unwrap(store, &new, CONTEXT, &rewrapped).await.unwrap(), key);
    let listed = sendable(stores.list(store, CLUSTER)).await.unwrap();
    assert!(listed.contains(&new) && !listed.iter().any(|it| *it == old || it.ends_with("marker")), "{listed:?}");
    assert!(stores.list(store, ClusterId(1)).await.unwrap().is_empty());
    assert_fails!(stores.destroy(store, "../keys").await, KmsError::InvalidName);
    new
}
