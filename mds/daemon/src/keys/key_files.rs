//! Keeps the key files of all metadata nodes but witnesses equal. Master keys must stay out of the Raft log, and so out
//! of metadata backups, so the leader sends them to each node, and takes from the replies those that it lacks itself.

use super::{Keeper, PROBE, Reply};
use ashlar_types::capability::Secret;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, MdsNode};
use ashlar_types::encryption::{EncryptionReply, EncryptionRequest, KeyStore, KeyTrouble, MasterKey, MasterKeyState};
use ashlar_wire_control::{ControlClient, ControlClientError, FromReply};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::task::JoinSet;

pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type Keys = BTreeMap<String, Secret>;
/// A node's keys and troubles; `None` for a witness, which is sent nothing.
type Told = Option<Result<(Keys, BTreeMap<u32, String>), ControlClientError>>;

impl Keeper {
    pub(super) async fn on_key_file_update(&self, add: Keys, remove: BTreeSet<String>) -> Reply {
        let keys = self.update_key_file(add, remove).await?;
        Ok(EncryptionReply::KeyFile { keys, troubles: self.memory().troubles.clone() }.into())
    }

    pub(super) async fn update_key_file(&self, add: Keys, remove: BTreeSet<String>) -> Result<Keys, ControlError> {
        let file = self.file.clone();
        let updated = tokio::task::spawn_blocking(move || file.update(&add, &remove)).await;
        updated.map_err(|_| ControlError::Busy)?.map_err(|error| ControlError::Unavailable(error.to_string()))
    }

    /// A new key must survive the failures that the metadata survives before it wraps anything.
    pub(super) async fn spread_to_majority(&self, master: &MasterKey) -> Result<(), ControlError> {
        let mut add = self.update_key_file(Keys::new(), BTreeSet::new()).await?;
        add.retain(|name, _| *name == master.name);
        let others = self.tell_others(add, BTreeSet::new()).await?;
        let voters = others.iter().filter(|(node, _)| node.votes);
        let reason = |(node, told): &(MdsNode, Told)| match told {
            None => Some(format!("{}: a witness stores no keys", node.id)),
            Some(told) => Some(format!("{}: {}", node.id, told.as_ref().err()?)),
        };
        let lacking: Vec<String> = voters.clone().filter_map(reason).collect();
        if lacking.len() * 2 > voters.count() {
            return Err(ControlError::Unavailable(format!(
                "cannot store a new master key on a majority of the metadata nodes ({})",
                lacking.join("; ")
            )));
        }
        Ok(())
    }

    /// Returns the other nodes' troubles, and why some key file may still hold a version that is being destroyed.
    pub(super) async fn reconcile_key_files(&self, masters: &[MasterKey]) -> (Vec<KeyTrouble>, Option<String>) {
        let in_file = masters.iter().filter(|master| master.store == KeyStore::File);
        let (live, dead): (Vec<_>, Vec<_>) = in_file.partition(|master| master.state == MasterKeyState::Live);
        let remove: BTreeSet<String> = dead.iter().map(|master| master.name.clone()).collect();
        let own = self.update_key_file(Keys::new(), remove.clone()).await;
        let mut unconfirmed = own.as_ref().err().map(|error| format!("{}: {error}", self.id));
        let own = own.unwrap_or_default();
        let mut add = Keys::new();
        for master in &live {
            // A key that was damaged in this file must not spread.
            if self.unwrap(master, PROBE, &master.probe).await.is_ok() {
                add.extend(own.get(&master.name).map(|key| (master.name.clone(), *key)));
            }
        }
        let others = match self.tell_others(add, remove).await {
            Ok(others) => others,
            Err(error) => return (Vec::new(), Some(error.to_string())),
        };
        let (mut troubles, mut lacking) = (Vec::new(), Keys::new());
        for (node, told) in others {
            let Some(told) = told else { continue };
            let trouble = |(version, cause)| KeyTrouble { node: node.id, is_leader: false, version, cause };
            match told {
                Ok((keys, its_troubles)) => {
                    let is_lacking = |name: &String| !own.contains_key(name) && live.iter().any(|it| it.name == *name);
                    lacking.extend(keys.into_iter().filter(|(name, _)| is_lacking(name)));
                    troubles.extend(its_troubles.into_iter().map(trouble));
                }
                Err(error) => {
                    unconfirmed = Some(format!("{}: {error}", node.id));
                    // Health reports a node that is down by itself.
                    if let (ControlClientError::Refused(refusal), Some(newest)) = (&error, live.last()) {
                        troubles.push(trouble((newest.version, refusal.to_string())));
                    }
                }
            }
        }
        if !lacking.is_empty()
            && let Err(error) = self.update_key_file(lacking, BTreeSet::new()).await
        {
            tracing::warn!(%error, "cannot store the master keys of the other metadata nodes");
        }
        (troubles, unconfirmed)
    }

    pub(super) async fn tell_others(
        &self,
        add: Keys,
        remove: BTreeSet<String>,
    ) -> Result<Vec<(MdsNode, Told)>, ControlError> {
        let ControlReply::MdsNodes(mut nodes) = self.ask(ControlRequest::MdsList).await? else {
            return Err(ControlError::Busy);
        };
        nodes.retain(|node| node.id != self.id);
        self.memory().peers.retain(|address, _| nodes.iter().any(|node| node.address == *address));
        let request = ControlRequest::from(EncryptionRequest::KeyFileUpdate { add, remove });
        let witnesses = self.witnesses.by_node().await.ok_or(ControlError::Busy)?;
        let mut calls = JoinSet::new();
        for node in nodes {
            let (peer, request) = (self.peer(&node.address), request.clone());
            let is_witness = witnesses.get(&node.id).copied();
            calls.spawn(async move {
                let told = async {
                    match EncryptionReply::from_reply(peer?.request_of(&node.address, request, NODE_TIMEOUT).await?)? {
                        EncryptionReply::KeyFile { keys, troubles } => Ok((keys, troubles)),
                        _ => Err(ControlClientError::missing("a key file")),
                    }
                };
                let told = match is_witness {
                    Some(false) => Some(told.await),
                    Some(true) => None,
                    // A node that has never connected may be a witness.
                    None => {
                        let tried = vec![node.address.clone()];
                        Some(Err(ControlClientError::Unreachable { tried, waited: Duration::ZERO }))
                    }
                };
                (node.clone(), told)
            });
        }
        Ok(calls.join_all().await)
    }

    pub(super) fn peer(&self, address: &str) -> Result<ControlClient, ControlClientError> {
        if let Some(peer) = self.memory().peers.get(address) {
            return Ok(peer.clone());
        }
        let peer = ControlClient::with_credentials([address.to_owned()], Some(self.credentials.clone()))?;
        self.memory().peers.insert(address.to_owned(), peer.clone());
        Ok(peer)
    }
}
