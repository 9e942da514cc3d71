//! Keeps the [`Registry`] in records of the metadata service, which only the roles `admin` and `api` can read.

use crate::registry::{Invitation, Registry};
use crate::{LinkError, Peer};
use ashlar_types::Revision;
use ashlar_types::control::ControlError;
use ashlar_types::records::{Condition, Record, RecordKey, RecordsChange};
use ashlar_wire_control::{ControlClient, ControlClientError, records};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

/// Common to all keys, so that one request reads them and one condition guards them.
const PREFIX: &str = "mirror-peer";
const KEY: &str = "mirror-peering/key";
const ENDPOINT: &str = "mirror-peering/endpoint";
const TOKENS: &str = "mirror-peering/token/";
const ATTEMPTS_MAX: usize = 32;

/// Lists the peers by name.
pub async fn peers(control: &ControlClient) -> Result<Vec<Peer>, LinkError> {
    Ok(read(control, Peer::KEY_PREFIX).await?.0.peers.into_values().collect())
}

/// Lists the unused tokens by name, including expired ones.
pub async fn invitations(control: &ControlClient) -> Result<Vec<Invitation>, LinkError> {
    Ok(read(control, TOKENS).await?.0.invitations.into_values().filter(|invitation| !invitation.is_used).collect())
}

/// The address that new peers are given. `None` if no API instance has opened an endpoint.
pub async fn published_endpoint(control: &ControlClient) -> Result<Option<String>, LinkError> {
    Ok(read(control, ENDPOINT).await?.0.endpoint)
}

pub(crate) async fn load(control: &ControlClient) -> Result<Registry, LinkError> {
    Ok(read(control, PREFIX).await?.0)
}

/// Applies `change` in one transaction, and writes nothing if it fails or changes nothing.
pub(crate) async fn update<T>(
    control: &ControlClient,
    change: impl Fn(&mut Registry) -> Result<T, LinkError>,
) -> Result<T, LinkError> {
    for _ in 0..ATTEMPTS_MAX {
        let (mut registry, since) = read(control, PREFIX).await?;
        let mut old = encode(&registry);
        let result = change(&mut registry)?;
        let put: Vec<_> =
            encode(&registry).into_iter().filter(|(key, new)| old.remove(key).as_ref() != Some(new)).collect();
        if put.is_empty() && old.is_empty() {
            return Ok(result);
        }
        let conditions = vec![Condition::Unchanged { prefix: PREFIX.into(), since }];
        let transaction = RecordsChange { conditions, command: None, put, delete: old.into_keys().collect() };
        match records::change(control, transaction).await {
            Ok(_) => return Ok(result),
            Err(ControlClientError::Refused(ControlError::Conflict(_))) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(LinkError::Changed)
}

async fn read(control: &ControlClient, prefix: &str) -> Result<(Registry, Revision), LinkError> {
    let (since, found) = records::list(control, prefix).await?;
    let mut registry = Registry::default();
    for record in &found {
        match record.key.as_str() {
            KEY => registry.key = Some(decode(record)?),
            ENDPOINT => registry.endpoint = Some(decode(record)?),
            key if key.starts_with(Peer::KEY_PREFIX) => {
                let peer: Peer = decode(record)?;
                registry.peers.insert(peer.name.clone(), peer);
            }
            key if key.starts_with(TOKENS) => {
                let invitation: Invitation = decode(record)?;
                registry.invitations.insert(invitation.name.clone(), invitation);
            }
            _ => {}
        }
    }
    Ok((registry, since))
}

fn decode<T: DeserializeOwned>(record: &Record) -> Result<T, LinkError> {
    serde_json::from_slice(&record.value).map_err(|source| LinkError::Record { key: record.key.to_string(), source })
}

fn encode(registry: &Registry) -> BTreeMap<RecordKey, Vec<u8>> {
    fn record(key: &str, value: &impl Serialize) -> (RecordKey, Vec<u8>) {
        (
            RecordKey::new(key).expect("peer names are short"),
            serde_json::to_vec(value).expect("records have a JSON form"),
        )
    }
    let mut records = BTreeMap::new();
    records.extend(registry.key.iter().map(|key| record(KEY, key)));
    records.extend(registry.endpoint.iter().map(|address| record(ENDPOINT, address)));
    records.extend(registry.peers.iter().map(|(name, peer)| record(&format!("{}{name}", Peer::KEY_PREFIX), peer)));
    records.extend(registry.invitations.iter().map(|(name, token)| record(&format!("{TOKENS}{name}"), token)));
    records
}
