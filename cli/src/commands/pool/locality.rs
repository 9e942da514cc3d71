//! Local pools in `pool` commands, and how much of a volume is local in `volume show`.

use crate::commands::front_end::gateway;
use crate::control::Control;
use crate::error::CliError;
use ashlar_types::control::{ControlRequest, VolumeInfo};
use ashlar_types::locality::{LocalPools, Slice};
use ashlar_types::view::{ClusterView, place_chunk};
use ashlar_types::{CHUNK_BYTES, ChunkIndex, Name, OsdId, PgId, PoolId, format_duration};
use ashlar_wire_control::{ControlClientError, MetadataService};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;

/// In seconds.
pub const DELAY_DEFAULT: u64 = 5 * 60;

pub fn rule(delay: u64) -> String {
    let when = if delay == 0 { "too".to_owned() } else { format!("after {}", format_duration(delay)) };
    format!("primaries follow a volume's gateway, and a replica does {when}")
}

/// A role that may see a volume or a pool need not be allowed to read the rules.
pub async fn delay_of(control: &Control, pool: PoolId) -> Result<Option<u64>, CliError> {
    let service: &dyn MetadataService = control;
    match service.call::<LocalPools>(ControlRequest::LocalPools).await {
        Err(ControlClientError::Denied { .. }) => Ok(None),
        rules => Ok(rules?.0.get(&pool).copied()),
    }
}

/// The rule that `--local` and `--local-after` ask for. `--local on` keeps a delay that the pool has.
pub async fn change(
    control: &Control,
    pool: &Name,
    is_on: Option<bool>,
    delay: Option<u64>,
) -> Result<Option<Option<u64>>, CliError> {
    match (is_on, delay) {
        (None, None) => Ok(None),
        (Some(false), None) => Ok(Some(None)),
        (Some(false), Some(_)) => Err(CliError::Usage { what: "--local-after contradicts --local off".into() }),
        (_, Some(delay)) => Ok(Some(Some(delay))),
        (Some(true), None) => {
            let view = control.view().await?;
            let found = view.pools.values().find(|found| found.name == *pool);
            let id = found.ok_or_else(|| CliError::NoPool { name: pool.clone() })?.id;
            Ok(Some(delay_of(control, id).await?.or(Some(DELAY_DEFAULT))))
        }
    }
}

/// The parts of a volume's size that its gateway reaches without the network.
#[derive(Serialize)]
pub struct Share {
    host: String,
    replica_percent: u64,
    primary_percent: u64,
    /// False if the volume, or what was added to it, is spread over the whole pool.
    follows: bool,
}

/// `None` unless the volume is in a local pool, and attached on one host.
pub async fn of_volume(control: &Control, view: &ClusterView, volume: &VolumeInfo) -> Result<Option<Share>, CliError> {
    let own = volume.attachments.iter().filter(|attachment| attachment.name.snapshot.is_none());
    let names: BTreeSet<&str> = own.map(|attachment| attachment.gateway.as_str()).collect();
    if names.is_empty() || delay_of(control, volume.pool).await?.is_none() {
        return Ok(None);
    }
    // As in the list of attachments, a leader that cannot tell yet does not fail the command.
    let gateways = gateway::heard(control).await;
    let hosts: BTreeSet<&str> =
        gateways.iter().filter(|it| names.contains(it.name.as_str())).map(|it| it.host.as_str()).collect();
    Ok(hosts.first().filter(|host| hosts.len() == 1 && !host.is_empty()).and_then(|host| share(view, volume, host)))
}

fn share(view: &ClusterView, volume: &VolumeInfo, host: &str) -> Option<Share> {
    let pg_count = view.pools.get(&volume.pool)?.pg_count;
    let chunks = u32::try_from(volume.size.div_ceil(CHUNK_BYTES.into())).ok()?;
    let mut counts = vec![0; pg_count as usize];
    (0..chunks).for_each(|chunk| counts[place_chunk(volume.placement_key, ChunkIndex(chunk), pg_count) as usize] += 1);
    let is_local = |osd: &OsdId| view.osds.get(osd).is_some_and(|osd| osd.up && osd.host == host);
    let (mut replicas, mut primaries) = (0u64, 0u64);
    for (index, count) in (0..).zip(counts) {
        let config = view.pgs.get(&PgId { pool: volume.pool, index })?;
        replicas += count * u64::from(config.in_sync.iter().any(is_local));
        primaries += count * u64::from(config.primary.iter().any(is_local));
    }
    let [replica_percent, primary_percent] = [replicas, primaries].map(|count| 100 * count / u64::from(chunks.max(1)));
    let follows = Slice::of_key(volume.placement_key).is_some_and(|slice| slice.holds(volume.size));
    Some(Share { host: host.to_owned(), replica_percent, primary_percent, follows })
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Share { host, replica_percent, primary_percent, follows } = self;
        write!(f, "{replica_percent} % has a replica on {host}, and {primary_percent} % its primary")?;
        f.write_str(if *follows { "" } else { "; it is older than the pool's rule, has grown, or is too large" })
    }
}
