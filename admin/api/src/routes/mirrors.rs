//! Mirrors to other clusters, with their peers and points.

use super::paging::{Page, Paging};
use crate::error::{Error, Result};
use crate::http::{Call, Path, Query};
use ashlar_health::mirrors::{self, MirrorPeer};
use ashlar_types::mirror::{Member, Mirror as Record, Point};
use axum::Json;
use serde::Serialize;
use std::sync::Arc;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct Mirror {
    /// The same in both clusters.
    id: String,
    name: String,
    peer: String,
    /// This cluster's role: `primary`, `demoted`, `replica` or `ended`.
    role: &'static str,
    /// As of the last contact: `waiting-for-peer`, `first-copy`, `mirroring`, `handing-over`, `handed-over`,
    /// `split-brain`, `diverged`, `resyncing`, `no-primary`, `orphaned` or `ending`.
    state: &'static str,
    volumes: usize,
    rpo_seconds: u64,
    /// The achieved RPO. Null until the first copy is complete.
    lag_seconds: Option<f64>,
    rpo_missed: bool,
    paused: bool,
    /// The bytes that an unfinished transfer has written.
    transferred: Option<u64>,
    /// Why the last step failed, in either cluster.
    error: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub struct MirrorDetail {
    mirror: Mirror,
    volumes: Vec<MirrorVolume>,
    /// Newest first.
    points: Vec<MirrorPoint>,
    /// How many delivered points each side keeps.
    keep: u32,
    /// Whether the peer was promoted more recently than this side.
    superseded: bool,
    /// Snapshots with writes that a resync or a failover has set aside.
    kept_snapshots: Vec<String>,
    /// The last complete transfer to this cluster.
    last_transfer: Option<MirrorTransfer>,
}

#[derive(Serialize, ToSchema)]
struct MirrorVolume {
    /// Null unless the volume exists in this cluster as part of the mirror.
    id: Option<String>,
    name: String,
}

#[derive(Serialize, ToSchema)]
struct MirrorPoint {
    id: String,
    /// The name of the point's snapshot on each volume.
    snapshot: String,
    taken_at: u64,
    /// The size of all volumes.
    size: u64,
    /// Whether the peer had the point at the last contact. Null if the peer's side is unknown.
    on_peer: Option<bool>,
}

#[derive(Serialize, ToSchema)]
struct MirrorTransfer {
    data_bytes: u64,
    /// After compression.
    link_bytes: u64,
    seconds: f64,
}

/// Lists mirrors by name, beginning with those that need attention. A search covers names, volumes, peers, roles and states.
#[utoipa::path(get, path = "/mirrors", params(Paging), responses((status = 200, body = Page<Mirror>)))]
pub async fn list_mirrors(call: Call, Query(paging): Query<Paging>) -> Result<Json<Page<Mirror>>> {
    let (cluster, search) = (call.admin.monitor.cluster().await?, paging.search()?.to_lowercase());
    let (all, now_ms) = (&cluster.snapshot.protection.mirrors, cluster.snapshot.protection.at_ms);
    let names = if search.is_empty() { Arc::default() } else { call.admin.monitor.names().await };
    let mut found: Vec<&Record> =
        all.iter().filter(|mirror| names.replace(&keywords(mirror)).to_lowercase().contains(&search)).collect();
    found.sort_by_cached_key(|mirror| mirrors::rank(mirror, now_ms));
    paging.of_slice(&found, |mirror| summary(mirror, now_ms)).map(Json)
}

/// Shows a mirror with its volumes and points.
#[utoipa::path(get, path = "/mirrors/{id}", responses((status = 200, body = MirrorDetail)))]
pub async fn show_mirror(call: Call, Path(id): Path<String>) -> Result<Json<MirrorDetail>> {
    let cluster = call.admin.monitor.cluster().await?;
    let (protection, number) = (&cluster.snapshot.protection, u64::from_str_radix(&id, 16).ok());
    let found = protection.mirrors.iter().find(|mirror| Some(mirror.id.0) == number);
    let mirror = found.ok_or_else(|| Error::not_found("mirror", &id))?;
    let volume = |it: &Member| MirrorVolume { id: it.volume.map(|_| it.name.to_string()), name: it.name.to_string() };
    Ok(Json(MirrorDetail {
        mirror: summary(mirror, protection.at_ms),
        volumes: mirror.members.iter().map(volume).collect(),
        points: mirror.points.iter().rev().map(|point| describe_point(mirror, point)).collect(),
        keep: mirror.settings.keep,
        superseded: mirror.peer_state().is_some_and(|peer| peer.term > mirror.term),
        kept_snapshots: mirror.kept.iter().map(ToString::to_string).collect(),
        last_transfer: mirror.last_transfer.map(|traffic| MirrorTransfer {
            data_bytes: traffic.data_bytes,
            link_bytes: traffic.link_bytes,
            seconds: traffic.millis as f64 / 1000.0,
        }),
    }))
}

/// Lists the peers that have mirrors.
#[utoipa::path(get, path = "/mirror-peers", responses((status = 200, body = Vec<MirrorPeer>)))]
pub async fn list_mirror_peers(call: Call) -> Result<Json<Vec<MirrorPeer>>> {
    Ok(Json(mirrors::peers(&call.admin.monitor.cluster().await?.snapshot)))
}

fn keywords(mirror: &Record) -> String {
    let words = [mirror.name.as_str(), mirror.peer.as_str(), mirror.role.word(), mirror.state().word()];
    let texts = words.into_iter().chain(mirror.members.iter().map(|member| member.name.as_str()));
    texts.collect::<Vec<_>>().join("\n")
}

fn summary(mirror: &Record, now_ms: u64) -> Mirror {
    Mirror {
        id: mirror.id.to_string(),
        name: mirror.name.to_string(),
        peer: mirror.peer.to_string(),
        role: mirror.role.word(),
        state: mirror.state().word(),
        volumes: mirror.members.len(),
        rpo_seconds: mirror.settings.rpo_seconds,
        lag_seconds: mirrors::lag_seconds(mirror, now_ms),
        rpo_missed: mirrors::misses_rpo(mirror, now_ms),
        paused: mirror.is_paused(),
        transferred: mirrors::transferred_bytes(mirror),
        error: mirrors::error(mirror),
    }
}

fn describe_point(mirror: &Record, point: &Point) -> MirrorPoint {
    MirrorPoint {
        id: point.id.to_string(),
        snapshot: point.id.snapshot().into(),
        taken_at: point.taken_at / 1000,
        size: point.sizes.iter().copied().fold(0, u64::saturating_add),
        on_peer: mirror.peer_state().map(|peer| peer.points.contains(&point.id)),
    }
}
