//! The master keys that a metadata restore has forgotten. They open the backups of the lost history, and so the keys of
//! volumes that are erased afterwards. No version counts as destroyed while one is left.
//!
//! They are destroyed only by name, because a copy of the cluster that shares a server has keys that look the same.

use super::key_files::Keys;
use super::{Keeper, servers};
use ashlar_health::text::name_some;
use ashlar_kms::is_master_key_of;
use ashlar_mds_core::state::ClusterState;
use ashlar_types::control::ControlError;
use ashlar_types::encryption::{ForgottenKeys, KeyStore};
use std::collections::BTreeSet;

impl Keeper {
    /// Searches the key files of all nodes, and the servers that the state knows. Only the leader can do this.
    pub(super) async fn forgotten_keys(&self) -> Result<ForgottenKeys, ControlError> {
        let mut found = ForgottenKeys::default();
        if !self.node.inspect(ClusterState::is_restored).await.ok_or(ControlError::Busy)? {
            return Ok(found);
        }
        for store in std::iter::once(KeyStore::File).chain(servers(self.master_keys().await?)) {
            match self.stores.list(&store, self.cluster).await {
                Ok(names) => found.keys.extend(names.into_iter().map(|name| (name, store.clone()))),
                Err(error) => found.failures.push(error.to_string()),
            }
        }
        for (node, told) in self.tell_others(Keys::new(), BTreeSet::new()).await? {
            match told {
                Some(Ok((keys, _))) => {
                    let names = keys.into_keys().filter(|name| is_master_key_of(self.cluster, name));
                    found.keys.extend(names.map(|name| (name, KeyStore::File)));
                }
                Some(Err(error)) => found.failures.push(format!("{}: {error}", node.id)),
                None => {}
            }
        }
        // A rotation creates its key before the state names it.
        let _rotating = self.rotating.lock().await;
        for master in self.master_keys().await? {
            found.keys.remove(&master.name);
        }
        Ok(found)
    }

    /// Succeeds if there is no such key, so that a request can be repeated.
    pub(super) async fn destroy_forgotten(&self, name: String) -> Result<(), ControlError> {
        let failed =
            |cause: String| ControlError::Unavailable(format!("cannot destroy the master key {name}: {cause}"));
        let ForgottenKeys { mut keys, mut failures } = self.forgotten_keys().await?;
        let Some(store) = keys.remove(&name) else { return failures.pop().map_or(Ok(()), |cause| Err(failed(cause))) };
        self.stores.destroy(&store, &name).await.map_err(|error| failed(error.to_string()))?;
        if store == KeyStore::File {
            for (node, told) in self.tell_others(Keys::new(), BTreeSet::from([name.clone()])).await? {
                if let Some(Err(error)) = told {
                    return Err(failed(format!("{}: {error}", node.id)));
                }
            }
        }
        Ok(())
    }

    /// Refuses to let `version` count as destroyed. With `is_assumed`, the operator vouches for what cannot be searched.
    pub(super) async fn check_none_forgotten(&self, version: u32, is_assumed: bool) -> Result<(), ControlError> {
        let ForgottenKeys { keys, failures } = self.forgotten_keys().await?;
        let cause = match failures.first() {
            _ if !keys.is_empty() => format!(
                "a metadata restore has forgotten the master keys {}, which open newer metadata backups; unless you \
                 need those, or a copy of this cluster uses the keys, run `ashlar key destroy {version} --forgotten \
                 NAME` for each",
                name_some(keys.keys())
            ),
            Some(cause) if !is_assumed => {
                format!("the search for master keys that a metadata restore has forgotten failed: {cause}")
            }
            _ => return Ok(()),
        };
        Err(ControlError::Unavailable(format!("cannot finish destroying version {version} of the master key: {cause}")))
    }
}
