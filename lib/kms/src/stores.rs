//! The operations on a master key, whichever store holds it.

use crate::kmip::{Kmip, Purpose};
use crate::vault::{TokenLifetime, Vaults};
use crate::{KeyFile, KmsError, blocking, name, random_secret};
use ashlar_http_client::https::pem;
use ashlar_seal::Key;
use ashlar_types::ClusterId;
use ashlar_types::capability::Secret;
use ashlar_types::encryption::{KeyStore, KmipStore, VaultStore, VolumeKey};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Covers all requests of one call.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Every call ends within 3 s, and reads its key, token and certificate files anew. A call that has failed may still
/// have taken effect.
#[derive(Debug)]
pub struct KeyStores {
    file: KeyFile,
    /// The keys of a backup, which stand in for those in the file.
    copy: Option<BTreeMap<String, Secret>>,
    vaults: Vaults,
}

impl KeyStores {
    pub fn new(file: KeyFile) -> KeyStores {
        KeyStores { file, copy: None, vaults: Vaults::default() }
    }

    /// For unwrapping with a backup of the key file. Blocks, and reads it only once, so it may be a pipe.
    pub fn of_copy(file: KeyFile) -> Result<KeyStores, KmsError> {
        Ok(KeyStores { copy: Some(file.read_copy()?), file, vaults: Vaults::default() })
    }

    /// When the latest wait that a server's rate limit has demanded ends or ended.
    pub fn limited_until(&self) -> Option<Instant> {
        self.vaults.limited_until()
    }

    /// Creates a master key, and returns its unique name.
    pub async fn create(&self, store: &KeyStore, cluster: ClusterId) -> Result<String, KmsError> {
        let name = name::fresh(cluster);
        self.call(store, &name, async {
            match store {
                KeyStore::File => self.update_file([(name.clone(), random_secret())].into(), [].into()).await,
                KeyStore::Vault(vault) => self.vaults.open(vault).await?.create(&name).await,
                KeyStore::Kmip(kmip) => Kmip::connect(kmip).await?.create(&name).await,
            }
        })
        .await?;
        Ok(name)
    }

    /// Encrypts `key` under the master key `name`, and binds the result to `context`.
    pub async fn wrap(
        &self,
        store: &KeyStore,
        name: &str,
        context: &[u8],
        key: &VolumeKey,
    ) -> Result<Vec<u8>, KmsError> {
        self.call(store, name, async {
            let master = match store {
                KeyStore::File => self.key_in_file(name).await?,
                KeyStore::Vault(vault) => {
                    let plaintext = [&key.to_bytes()[..], context].concat();
                    return self.vaults.open(vault).await?.encrypt(name, &plaintext).await;
                }
                KeyStore::Kmip(kmip) => Kmip::connect(kmip).await?.key(name, Purpose::Wrap).await?,
            };
            Ok(master.seal(context, key.to_bytes()))
        })
        .await
    }

    /// Fails with [`KmsError::WrongKey`] unless this master key has wrapped exactly these bytes with this `context`.
    pub async fn unwrap(
        &self,
        store: &KeyStore,
        name: &str,
        context: &[u8],
        wrapped: &[u8],
    ) -> Result<VolumeKey, KmsError> {
        self.call(store, name, async {
            let bytes = match store {
                KeyStore::File => self.key_in_file(name).await?.open(context, wrapped.to_vec()),
                KeyStore::Vault(vault) => {
                    let plaintext = self.vaults.open(vault).await?.decrypt(name, wrapped).await?;
                    plaintext.and_then(|plaintext| Some(plaintext.strip_suffix(context)?.to_vec()))
                }
                KeyStore::Kmip(kmip) => {
                    Kmip::connect(kmip).await?.key(name, Purpose::Unwrap).await?.open(context, wrapped.to_vec())
                }
            };
            let key = bytes.and_then(|bytes| VolumeKey::from_bytes(&bytes));
            key.ok_or_else(|| KmsError::WrongKey { store: self.describe(store), name: name.to_owned() })
        })
        .await
    }

    /// Destroys a master key for good. It also succeeds if the key is already gone, unless the cluster has never created
    /// a key in that place of the server.
    pub async fn destroy(&self, store: &KeyStore, name: &str) -> Result<(), KmsError> {
        self.call(store, name, async {
            match store {
                KeyStore::File => self.update_file([].into(), [name.to_owned()].into()).await,
                KeyStore::Vault(vault) => self.vaults.open(vault).await?.destroy(name).await,
                KeyStore::Kmip(kmip) => Kmip::connect(kmip).await?.destroy(name).await,
            }
        })
        .await
    }

    /// The names of the cluster's master keys in this store.
    pub async fn list(&self, store: &KeyStore, cluster: ClusterId) -> Result<Vec<String>, KmsError> {
        let all = async {
            match store {
                KeyStore::File => {
                    let file = self.file.clone();
                    blocking(move || file.read().map(|keys| keys.into_keys().collect())).await
                }
                KeyStore::Vault(vault) => self.vaults.open(vault).await?.list().await,
                KeyStore::Kmip(kmip) => Kmip::connect(kmip).await?.list().await,
            }
        };
        let mut names: Vec<String> = self.in_time(store, all).await?;
        names.retain(|it| name::is_master_key_of(cluster, it));
        Ok(names)
    }

    /// `None` if the token never expires. Vault's `default` policy allows the request.
    pub async fn token_lifetime(&self, vault: &VaultStore) -> Result<Option<TokenLifetime>, KmsError> {
        let store = KeyStore::Vault(vault.clone());
        self.in_time(&store, async { self.vaults.open(vault).await?.token_lifetime().await }).await
    }

    /// In DER. `None` if it cannot be read, which every other call reports.
    pub async fn client_certificate(&self, kmip: &KmipStore) -> Option<Vec<u8>> {
        let (store, path) = (KeyStore::Kmip(kmip.clone()), kmip.certificate_file.clone());
        let chain = self.in_time(&store, blocking(move || Ok(pem::certificates(&path).ok()))).await.ok()??;
        chain.first().map(|own| own.to_vec())
    }

    async fn call<T>(
        &self,
        store: &KeyStore,
        name: &str,
        work: impl Future<Output = Result<T, KmsError>>,
    ) -> Result<T, KmsError> {
        name::check(name)?;
        self.in_time(store, work).await
    }

    async fn in_time<T>(
        &self,
        store: &KeyStore,
        work: impl Future<Output = Result<T, KmsError>>,
    ) -> Result<T, KmsError> {
        let timed_out = |_| KmsError::Timeout { store: self.describe(store), seconds: TIMEOUT.as_secs() };
        tokio::time::timeout(TIMEOUT, work).await.map_err(timed_out)?
    }

    async fn key_in_file(&self, name: &str) -> Result<Key, KmsError> {
        let file = self.file.clone();
        let secret = match &self.copy {
            Some(keys) => keys.get(name).copied(),
            None => blocking(move || file.read()).await?.get(name).copied(),
        };
        let key = secret.map(|secret| Key::new(secret.0));
        key.ok_or_else(|| KmsError::KeyMissing { store: self.describe(&KeyStore::File), name: name.to_owned() })
    }

    async fn update_file(&self, add: BTreeMap<String, Secret>, remove: BTreeSet<String>) -> Result<(), KmsError> {
        let file = self.file.clone();
        blocking(move || file.update(&add, &remove).map(drop)).await
    }

    fn describe(&self, store: &KeyStore) -> String {
        match store {
            KeyStore::File => format!("{store} {}", self.file.path().display()),
            _ => store.to_string(),
        }
    }
}
