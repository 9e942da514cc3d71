//! The stores against a real Vault and a real PyKMIP server.

#[path = "support/key_servers.rs"]
mod key_servers;
mod support;

use ashlar_kms::{KeyFile, KeyStores, KmsError, random_key};
use ashlar_types::encryption::KeyStore::{self, Kmip};
use ashlar_types::encryption::{KmipStore, VaultStore};
use key_servers::{PyKmip, ROOT_TOKEN, Vault};
use serde_json::json;
use std::fs;
use support::{CLUSTER, CONTEXT, assert_fails, check_life_cycle};

fn stores() -> KeyStores {
    KeyStores::new(KeyFile::at("unused".into()))
}

/// A master key, and a volume key that it has wrapped.
struct Probe {
    stores: KeyStores,
    name: String,
    key: ashlar_types::encryption::VolumeKey,
    wrapped: Vec<u8>,
}

impl Probe {
    async fn new(store: &KeyStore) -> Probe {
        let (stores, key) = (stores(), random_key());
        let name = stores.create(store, CLUSTER).await.unwrap();
        let wrapped = stores.wrap(store, &name, CONTEXT, &key).await.unwrap();
        Probe { stores, name, key, wrapped }
    }

    async fn unwrap(&self, store: &KeyStore) -> Result<(), KmsError> {
        let key = self.stores.unwrap(store, &self.name, CONTEXT, &self.wrapped).await.inspect_err(show)?;
        assert_eq!(key, self.key);
        Ok(())
    }

    async fn wrap(&self, store: &KeyStore) -> Result<Vec<u8>, KmsError> {
        self.stores.wrap(store, &self.name, CONTEXT, &self.key).await.inspect_err(show)
    }

    async fn destroy(&self, store: &KeyStore) -> Result<(), KmsError> {
        self.stores.destroy(store, &self.name).await.inspect_err(show)
    }

    /// The errors of all four operations.
    async fn errors(&self, store: &KeyStore) -> [Result<(), KmsError>; 4] {
        let created = self.stores.create(store, CLUSTER).await.map(drop);
        [created, self.wrap(store).await.map(drop), self.unwrap(store).await, self.destroy(store).await]
    }
}

fn show(error: &KmsError) {
    let text = error.to_string();
    println!("{text}");
    assert!(!["\n", "hvs.", ROOT_TOKEN].iter().any(|part| text.contains(part)), "{text}");
}

fn as_root(vault: &Vault, mount: &str) -> KeyStore {
    fs::write(vault.path("root-token"), ROOT_TOKEN).unwrap();
    KeyStore::Vault(VaultStore { token_file: vault.path("root-token"), mount: mount.to_owned(), ..vault.store() })
}

#[tokio::test]
async fn vault_needs_only_the_minimal_policy_and_never_recreates_a_key() {
    let Some(vault) = Vault::start() else { return };
    let mut kept = Vec::new();
    for store in [KeyStore::Vault(vault.store()), KeyStore::Vault(vault.plain_store()), as_root(&vault, "transit")] {
        kept.push(check_life_cycle(&stores(), &store).await);
    }
    kept.sort();
    assert_eq!(vault.keys(), kept);
}

#[tokio::test]
async fn vault_tells_how_long_a_token_lasts() {
    let Some(vault) = Vault::start() else { return };
    let lifetime = stores().token_lifetime(&vault.store()).await.unwrap().expect("it has the default TTL");
    assert_eq!(lifetime.total, 768 * 3600);
    assert!(lifetime.left <= lifetime.total && lifetime.left > lifetime.total - 3600, "{lifetime:?}");
    let KeyStore::Vault(root) = as_root(&vault, "transit") else { panic!("a Vault") };
    assert_eq!(stores().token_lifetime(&root).await.unwrap(), None);
}

#[tokio::test]
async fn vault_outages_are_told_apart_and_lose_nothing() {
    let Some(mut vault) = Vault::start() else { return };
    let store = &KeyStore::Vault(vault.store());
    let probe = Probe::new(store).await;

    vault.seal();
    probe.errors(store).await.into_iter().for_each(|result| assert_fails!(result, KmsError::Sealed { .. }));
    vault.unseal();
    probe.unwrap(store).await.unwrap();

    vault.revoke_token();
    probe.errors(store).await.into_iter().for_each(|result| assert_fails!(result, KmsError::Denied { .. }));
    fs::remove_file(vault.path("token")).unwrap();
    assert_fails!(probe.unwrap(store).await, KmsError::Credentials { .. });
    vault.renew_token();
    probe.unwrap(store).await.unwrap();

    let ca = fs::read(vault.path("ca.pem")).unwrap();
    fs::copy(vault.path("other-ca.pem"), vault.path("ca.pem")).unwrap();
    probe.errors(store).await.into_iter().for_each(|result| assert_fails!(result, KmsError::Untrusted { .. }));
    fs::write(vault.path("ca.pem"), ca).unwrap();
    let at = |url| KeyStore::Vault(VaultStore { url, ..vault.store() });
    let by_name = at(vault.store().url.replace("127.0.0.1", "localhost"));
    assert_fails!(probe.unwrap(&by_name).await, KmsError::Untrusted { .. });

    vault.process.pause();
    assert_fails!(probe.unwrap(store).await, KmsError::Timeout { seconds: 3, .. });
    vault.process.resume();
    probe.unwrap(store).await.unwrap();

    vault.process.kill();
    probe.errors(store).await.into_iter().for_each(|result| assert_fails!(result, KmsError::Unreachable { .. }));
}

#[tokio::test]
async fn vault_does_not_confirm_a_destruction_in_the_wrong_mount() {
    let Some(vault) = Vault::start() else { return };
    let store = &KeyStore::Vault(vault.store());
    let probe = Probe::new(store).await;
    vault.request("POST", "sys/mounts/second", json!({"type": "transit"}));
    vault.request("POST", "sys/mounts/values", json!({"type": "kv"}));

    let absent = probe.errors(&as_root(&vault, "absent")).await;
    absent.into_iter().for_each(|result| assert_fails!(result, KmsError::NoTransit { .. }));
    assert_fails!(probe.destroy(&as_root(&vault, "second")).await, KmsError::Unconfirmed { .. });
    assert_fails!(probe.destroy(&as_root(&vault, "values")).await, KmsError::Unconfirmed { .. });
    // This engine stores whatever it is sent, so it must never get a request to encrypt a volume's key.
    assert!(probe.errors(&as_root(&vault, "values")).await.iter().all(Result::is_err));
    assert_eq!(vault.request("LIST", "values", json!({}))["data"]["keys"], json!(["decrypt/", "keys/"]));
    probe.unwrap(store).await.unwrap();

    // The remedy that the error names.
    vault.request("POST", "second/keys/ashlar-01234567-marker", json!({}));
    probe.destroy(&as_root(&vault, "second")).await.unwrap();
}

#[tokio::test]
async fn vault_keys_that_its_administrator_rotates_deletes_or_replaces() {
    let Some(vault) = Vault::start() else { return };
    let store = &KeyStore::Vault(vault.store());
    let probe = Probe::new(store).await;
    let path = format!("transit/keys/{}", probe.name);

    vault.request("POST", &format!("{path}/rotate"), json!({}));
    assert!(probe.wrap(store).await.unwrap().starts_with(b"vault:v2:"));
    vault.request("POST", &format!("{path}/config"), json!({"min_decryption_version": 2}));
    assert_fails!(probe.unwrap(store).await, KmsError::Failed { cause, .. } if cause.contains("too old"));
    vault.request("POST", &format!("{path}/config"), json!({"min_decryption_version": 1}));
    probe.unwrap(store).await.unwrap();

    vault.delete_key(&probe.name);
    assert_fails!(probe.unwrap(store).await, KmsError::KeyMissing { .. });
    assert_fails!(probe.wrap(&as_root(&vault, "transit")).await, KmsError::KeyMissing { .. });
    assert_eq!(vault.keys(), [""; 0]);
    probe.destroy(store).await.unwrap();

    vault.request("POST", &path, json!({}));
    assert_fails!(probe.unwrap(store).await, KmsError::WrongKey { .. });
}

#[tokio::test]
async fn kmip_keys_are_created_used_and_destroyed() {
    let Some(server) = PyKmip::start() else { return };
    let kept = check_life_cycle(&stores(), &Kmip(server.store())).await;
    assert_eq!(server.keys(), [kept]);
}

#[tokio::test]
async fn kmip_outages_are_told_apart_and_lose_nothing() {
    let Some(mut server) = PyKmip::start() else { return };
    let store = &Kmip(server.store());
    let probe = Probe::new(store).await;

    let untrusted = probe.errors(&Kmip(KmipStore { ca_file: server.path("other-ca.pem"), ..server.store() })).await;
    untrusted.into_iter().for_each(|result| assert_fails!(result, KmsError::Untrusted { .. }));
    let unknown = probe.errors(&Kmip(server.store_of("other-client"))).await;
    unknown.into_iter().for_each(|result| assert_fails!(result, KmsError::Denied { .. }));
    assert_fails!(probe.destroy(&Kmip(server.store_of("second-client"))).await, KmsError::Unconfirmed { .. });
    for key_file in ["second-client.key", "client.pem", "absent"].map(|name| server.path(name)) {
        assert_fails!(
            probe.unwrap(&Kmip(KmipStore { key_file, ..server.store() })).await,
            KmsError::Credentials { .. }
        );
    }
    let without_port = Kmip(KmipStore { address: "127.0.0.1".to_owned(), ..server.store() });
    assert_fails!(probe.unwrap(&without_port).await, KmsError::InvalidSetting { .. });

    server.process.pause();
    assert_fails!(probe.unwrap(store).await, KmsError::Timeout { seconds: 3, .. });
    server.process.resume();
    probe.unwrap(store).await.unwrap();

    server.process.kill();
    probe.errors(store).await.into_iter().for_each(|result| assert_fails!(result, KmsError::Unreachable { .. }));
}

#[tokio::test]
async fn kmip_keys_that_its_administrator_revokes_or_destroys() {
    let Some(server) = PyKmip::start() else { return };
    let store = &Kmip(server.store());
    let (revoked, destroyed) = (Probe::new(store).await, Probe::new(store).await);

    // The documented format: the server's key opens the wrapped key.
    let bytes = server.client(&format!("print(*client.get(ids['{}']).value)", revoked.name));
    let bytes: Vec<u8> = bytes.split_whitespace().map(|byte| byte.parse().unwrap()).collect();
    let opened = ashlar_seal::Key::new(bytes.try_into().unwrap()).open(CONTEXT, revoked.wrapped.clone());
    assert_eq!(opened, Some(revoked.key.to_bytes()));

    // A kill during `destroy` leaves this state too.
    server.revoke_key(&revoked.name);
    assert_fails!(revoked.wrap(store).await, KmsError::Inactive { .. });
    revoked.unwrap(store).await.unwrap();
    revoked.destroy(store).await.unwrap();

    server.delete_key(&destroyed.name);
    assert_fails!(destroyed.unwrap(store).await, KmsError::KeyMissing { .. });
    destroyed.destroy(store).await.unwrap();
    assert_eq!(server.keys(), [""; 0]);
}
