//! Primaries whose peer never answers. Their points are snapshots to the rest of the simulator, which reads and clones
//! them. The mirror simulator has the transfers.

use super::World;
use super::client::volume_name;
use ashlar_types::Name;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::mirror::{
    Mirror, MirrorAction, MirrorChange, MirrorId, MirrorRole, MirrorSettings, PeerState, PeerView, PointId,
};
use ashlar_types::rng::Rng;

/// Each volume has its own mirror, with the same name.
fn change(volume: u32, action: MirrorAction) -> ControlRequest {
    MirrorChange { id: MirrorId(u64::from(volume) + 1), name: volume_name(volume), expected: None, at: 1, action }
        .into()
}

pub(super) fn point_of(snapshot: &Name) -> Option<PointId> {
    u64::from_str_radix(snapshot.as_str().strip_prefix("mirror-")?, 16).ok().map(PointId)
}

pub(super) fn snapshot_create(volume: u32, name: Name) -> ControlRequest {
    match point_of(&name) {
        Some(point) => change(volume, MirrorAction::Take { point }),
        None => ControlRequest::SnapshotCreate { volume: volume_name(volume), name, taken_at: 0, thin: false },
    }
}

pub(super) fn snapshot_delete(volume: u32, name: Name) -> ControlRequest {
    match point_of(&name) {
        Some(point) => change(volume, MirrorAction::Skip { point }),
        None => ControlRequest::SnapshotDelete { volume: volume_name(volume), name },
    }
}

/// The inverse of the two functions above.
pub(super) fn as_snapshot_request(request: &ControlRequest) -> Option<ControlRequest> {
    let ControlRequest::MirrorChange(change) = request else { return None };
    let volume = change.name.clone();
    match change.action {
        MirrorAction::Take { point } => {
            Some(ControlRequest::SnapshotCreate { volume, name: point.snapshot(), taken_at: 0, thin: false })
        }
        MirrorAction::Skip { point } => Some(ControlRequest::SnapshotDelete { volume, name: point.snapshot() }),
        _ => None,
    }
}

impl World {
    fn mirrors(&self) -> Vec<Mirror> {
        match self.newest_state().and_then(|state| state.query(&ControlRequest::MirrorList(Box::default()))) {
            Some(Ok(ControlReply::Mirrors(list))) => list.mirrors,
            _ => Vec::new(),
        }
    }

    /// Mirrors a volume, or takes or deletes a point. Mirrors last until the volumes are deleted.
    pub fn step_mirror(&mut self, rng: &mut Rng) {
        if !self.is_operator_idle() {
            return;
        }
        let mirrors = self.mirrors();
        let Some(mirror) = rng.choose(&mirrors).filter(|_| !rng.one_in(8)) else {
            let volume = u32::try_from(rng.below(u64::from(self.volume_count()))).expect("few");
            let settings = MirrorSettings { rpo_seconds: 5, keep: 1, pool: None, notes: [].into() };
            let (peer, volumes) = (Name::new("peer").expect("a good name"), vec![volume_name(volume)]);
            self.ask_as_operator(change(volume, MirrorAction::Enable { peer, volumes, settings }));
            // Only a point that the peer is known to lack can be deleted.
            let (role, points) = (MirrorRole::Replica, Vec::new());
            let peer = PeerState { role, term: 1, points, is_resyncing: false, incoming_bytes: None, trouble: None };
            let view = PeerView::Known(peer);
            return self.ask_as_operator(change(volume, MirrorAction::Observe { view, settings: None }));
        };
        if mirror.points.len() > 1 && rng.one_in(2) {
            self.delete_snapshot(rng);
        } else {
            self.snapshot_named(mirror.id.0 as u32 - 1, |number| PointId(number.into()).snapshot());
        }
    }

    /// The requests that let the mirrored volumes be renamed and deleted.
    pub(super) fn end_mirrors(&self) -> Vec<ControlRequest> {
        let mut requests = Vec::new();
        for mirror in self.mirrors() {
            let points = mirror.points.iter().map(|point| point.id.disk(&mirror.name));
            requests.extend(points.map(|name| ControlRequest::Detach { name, gateway: None }));
            requests.push(mirror.change(1, MirrorAction::Disable { delete_replica: false }).into());
        }
        requests
    }
}
