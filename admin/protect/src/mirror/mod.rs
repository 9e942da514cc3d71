//! Enables and changes mirrors, and takes them through changes of roles.

pub mod advice;
mod loss;
pub mod outcome;
mod runner;

pub use loss::Loss;
pub use runner::{Event, Runner, Task};

use crate::ProtectError;
use ashlar_mirror::{now_ms, random_id};
use ashlar_mirror_core::procedure::Stage;
use ashlar_mirror_link::{LinkError, peers};
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use ashlar_types::mirror::{
    Mirror, MirrorAction, MirrorChange, MirrorId, MirrorList, MirrorQuery, MirrorSettings, MirrorState, PointId,
};
use ashlar_wire_control::{ControlClient, ControlClientError, MetadataService};

/// The peer checks a new replica only when its first copy gets its turn, which can take hours.
const QUEUE_MS: u64 = 5000;

pub async fn list(service: &dyn MetadataService, query: MirrorQuery) -> Result<MirrorList, ControlClientError> {
    service.call(ControlRequest::MirrorList(Box::new(query))).await
}

/// Fails unless this cluster can mirror to the peer.
pub async fn check_peer(control: &ControlClient, peer: &Name) -> Result<(), ProtectError> {
    let is_known = peers(control).await?.iter().any(|known| known.name == *peer);
    if is_known { Ok(()) } else { Err(LinkError::UnknownPeer(peer.clone()).into()) }
}

/// Creates this side of a mirror, after [`check_peer`]. Run the stage of [`acceptance`] next, which removes the mirror
/// again if the peer refuses it.
pub async fn enable(
    service: &dyn MetadataService,
    name: Name,
    volumes: Vec<Name>,
    peer: Name,
    settings: MirrorSettings,
) -> Result<Mirror, ProtectError> {
    for volume in &volumes {
        check_not_being_restored(service, volume).await?;
    }
    let action = MirrorAction::Enable { peer, volumes, settings };
    let change = MirrorChange { id: MirrorId(random_id()), name, expected: None, at: now_ms(), action };
    let mut created: MirrorList = service.call(change.into()).await?;
    Ok(created.mirrors.pop().ok_or_else(|| ControlClientError::missing("mirror"))?)
}

/// Adds a volume to a mirror, on its primary. The next transfer copies that volume in full, and only changes of the others.
pub async fn add(control: &ControlClient, mirror: &Mirror, volume: Name) -> Result<MirrorList, ProtectError> {
    check_not_being_restored(control, &volume).await?;
    for name in mirror.members.iter().map(|member| &member.name).chain([&volume]) {
        if ashlar_ops::volume(control, name).await?.owner.is_some() {
            return Err(ProtectError::Refused(format!(
                "cannot add volume {volume} to mirror {}: volume {name} belongs to a tenant; use `cinder group-update \
                 --add-volumes`",
                mirror.name
            )));
        }
    }
    let action = MirrorAction::Add { volume, point: PointId(random_id()) };
    Ok(control.call(mirror.change(now_ms(), action).into()).await?)
}

/// The metadata service does not know of a restore that began below level 7, and nothing would mark the replica as
/// incomplete.
async fn check_not_being_restored(service: &dyn MetadataService, volume: &Name) -> Result<(), ProtectError> {
    if ashlar_ops::is_overwritten(service, &ashlar_ops::volume(service, volume).await?).await? {
        return Err(ProtectError::Refused(format!(
            "cannot mirror volume {volume}: it holds an unfinished restore or import"
        )));
    }
    Ok(())
}

/// The stage that waits for the peer to accept new mirrors, and with `wait` also for their first copies.
pub async fn acceptance(
    service: &dyn MetadataService,
    new: &[Mirror],
    wait: bool,
) -> Result<Stage, ControlClientError> {
    let peer = new.first().map(|mirror| mirror.peer.clone());
    let all = list(service, MirrorQuery { peer, ..MirrorQuery::default() }).await?.mirrors;
    let is_ahead = |other: &Mirror| other.state() == MirrorState::FirstCopy && new.iter().all(|it| it.id != other.id);
    let may_queue = new.len() > 1 || all.iter().any(is_ahead);
    Ok(Stage::Accept { queued_at: (may_queue && !wait).then(|| now_ms() + QUEUE_MS), wait })
}

#[derive(Clone, Debug)]
pub enum Change {
    Settings { rpo_seconds: Option<u64>, keep: Option<u32>, pool: Option<Name> },
    Pause,
    Resume,
}

/// Changes a mirror on its primary.
pub async fn change(
    service: &dyn MetadataService,
    mirror: &Mirror,
    change: Change,
) -> Result<MirrorList, ProtectError> {
    let has_replica = mirror.peer_state().is_some_and(|peer| !peer.points.is_empty() || peer.incoming_bytes.is_some());
    let key = Mirror::PAUSE_NOTE.to_owned();
    let action = match change {
        Change::Settings { pool: Some(_), .. } if has_replica => {
            let why = "its replica exists already; disable the mirror and enable it again";
            return Err(ProtectError::Refused(format!("cannot change the pool of mirror {}: {why}", mirror.name)));
        }
        Change::Settings { rpo_seconds, keep, pool } => MirrorAction::Set { rpo_seconds, keep, pool },
        Change::Pause => MirrorAction::Note { key, value: Some(mirror.term.to_string()) },
        Change::Resume => MirrorAction::Note { key, value: None },
    };
    Ok(service.call(mirror.change(now_ms(), action).into()).await?)
}
