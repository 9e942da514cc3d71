//! The extra specs that configure the mirrors of a volume type.

use crate::core::volume_type::{self, VolumeType};
use crate::core::{Fault, State, Volume};
use ashlar_types::mirror::MirrorSettings;
use ashlar_types::{Name, parse_seconds};
use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

const PEER: &str = "ashlar:replication_peer";
const RPO: &str = "ashlar:replication_rpo_seconds";
const KEEP: &str = "ashlar:replication_keep";
const POOL: &str = "ashlar:replication_pool";

const RPO_SECONDS_DEFAULT: u64 = 30;

/// The key, title and description of each.
pub const SPECS: [(&str, &str, &str); 4] = [
    (PEER, "Replication peer", "The cluster that gets the replicas. Optional if there is only one peer."),
    (RPO, "Replication RPO", "The recovery point objective in seconds. The default is 30."),
    (KEEP, "Recovery points", "The number of points that each site keeps. The default is 1."),
    (POOL, "Replication pool", "The peer's pool for the replicas."),
];

/// Accepts any other key.
pub fn check_spec(key: &str, value: &str) -> Result<(), Fault> {
    let number = |min: u64, max: u64| match value.trim().parse() {
        Ok(number) if (min..=max).contains(&number) => Ok(()),
        _ => Err(format!("must be a whole number from {min} to {max}")),
    };
    let checked = match key {
        PEER | POOL => Name::new(value.trim()).map(drop).map_err(|error| format!("is not a valid name: {error}")),
        RPO => {
            let (min, max) = (MirrorSettings::RPO_SECONDS_MIN, MirrorSettings::RPO_SECONDS_MAX);
            match parse_seconds(value) {
                Ok(seconds) if (min..=max).contains(&seconds) => Ok(()),
                _ => Err(format!("must be {min} to {max} seconds, as a number or a duration such as 15m")),
            }
        }
        KEEP => number(1, MirrorSettings::KEEP_MAX.into()),
        _ if key.starts_with("ashlar:replication") => Err(format!("is unknown; use {PEER}, {RPO}, {KEEP} or {POOL}")),
        _ => Ok(()),
    };
    checked.map_err(|why| Fault::bad_request(format!("Invalid input: {key} {why}.")))
}

fn value<T: FromStr>(volume_type: &VolumeType, key: &str) -> Option<T> {
    volume_type.spec(key)?.trim().parse().ok()
}

fn invalid(volume_type: &VolumeType, why: &str) -> Fault {
    Fault::bad_request(format!("Invalid volume type: type {} {why}.", volume_type.name))
}

/// Returns the peer to which volumes of the type are mirrored.
pub(super) fn peer_of(state: &State, volume_type: &VolumeType) -> Result<Name, Fault> {
    let peers = state.mirrors().peers();
    let why = match (value(volume_type, PEER), peers.first()) {
        _ if !volume_type.is_replicated() => "does not have 'replication_enabled' set to '<is> True'".to_owned(),
        _ if volume_type.encryption.is_some() => "is encrypted, and keys are not replicated to other sites".to_owned(),
        (_, None) => "needs a peer cluster; see `ashlar mirror peer`".to_owned(),
        (Some(peer), _) if peers.contains(&peer) => return Ok(peer),
        (Some(peer), _) => format!("replicates to {peer}, which is not a peer of this cluster"),
        (None, Some(only)) if peers.len() == 1 => return Ok(only.clone()),
        (None, Some(_)) => format!("must set {PEER}, because this cluster has several peers"),
    };
    Err(invalid(volume_type, &why))
}

/// Checks that a new volume, or the cluster's given one, can get the type. Without any peer, the scheduler finds no
/// pool for a replicated type, as in Cinder.
pub fn check_type(state: &State, volume_type: &VolumeType, volume: Option<&Name>) -> Result<(), Fault> {
    if !volume_type.is_replicated() || state.mirrors().peers().is_empty() {
        return Ok(());
    }
    let peer = peer_of(state, volume_type)?;
    match volume.and_then(|name| state.mirrors().of_volume(name)) {
        Some(mirror) if mirror.peer != peer => {
            Err(invalid(volume_type, "replicates to another peer; retype to a type without replication first"))
        }
        _ => Ok(()),
    }
}

/// Returns the peer and the strictest settings of the volumes' types.
pub(super) fn settings_of(state: &State, volumes: &[&Arc<Volume>]) -> Result<(Name, MirrorSettings), Fault> {
    settings_of_types(
        state,
        volumes.iter().filter_map(|volume| volume_type::of_volume(state, volume)).map(|found| &**found),
    )
}

pub(super) fn settings_of_types<'a>(
    state: &State,
    types: impl Iterator<Item = &'a VolumeType>,
) -> Result<(Name, MirrorSettings), Fault> {
    let mut merged: Option<(Name, MirrorSettings)> = None;
    for volume_type in types {
        let peer = peer_of(state, volume_type)?;
        let own = MirrorSettings {
            rpo_seconds: volume_type.spec(RPO).and_then(|text| parse_seconds(text).ok()).unwrap_or(RPO_SECONDS_DEFAULT),
            keep: value(volume_type, KEEP).unwrap_or(1),
            pool: value(volume_type, POOL),
            notes: BTreeMap::new(),
        };
        let (first_peer, all) = merged.get_or_insert_with(|| (peer.clone(), own.clone()));
        if *first_peer != peer || all.pool != own.pool {
            return Err(invalid(volume_type, "has another peer or remote pool than the other types of the group"));
        }
        (all.rpo_seconds, all.keep) = (all.rpo_seconds.min(own.rpo_seconds), all.keep.max(own.keep));
    }
    merged.ok_or_else(|| Fault::bad_request("Invalid Group: The group has no volumes to replicate."))
}
