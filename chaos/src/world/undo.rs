//! Mistakes that are undone: a volume is reverted to the wrong snapshot and back, so its guests must notice nothing. Undo
//! snapshots and deleted clones are also left behind, for the leader to purge when a disk fills.

use super::bin::CLIENTS_MAX;
use super::client::volume_name;
use super::{Input, World};
use crate::clock::MS;
use crate::features::Feature;
use crate::net::ProcId;
use ashlar_types::control::{
    AttachMode, ControlError, ControlReply, ControlRequest, Replacement, SnapshotInfo, SnapshotState,
};
use ashlar_types::records::{Condition, RecordKey, RecordsChange};
use ashlar_types::rng::Rng;
use ashlar_types::{Name, Revision, SnapshotId};

/// Each episode adds layers, and the disks are small.
const EPISODES_MAX: u32 = 6;
const MISTAKE: &str = "mistake";
const SPARE: &str = "spare";

#[derive(Debug, Default)]
pub(super) struct Undo {
    episodes: u32,
    last_key: u32,
    revert: Option<Revert>,
}

#[derive(Debug)]
struct Revert {
    volume: Name,
    /// Has the right contents too, in a seed whose undo snapshots may be purged.
    spare: Option<Name>,
    draw: u64,
    stage: Stage,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Choosing,
    /// The snapshots up to this one are older than the mistake.
    Mistaken(SnapshotId),
    Returning,
}

fn numbered(prefix: &str, number: u32) -> Name {
    Name::new(&format!("{prefix}-{number}")).expect("a valid name")
}

/// Whether this is one of the clones that are made only to be deleted.
pub(super) fn is_mistake(volume: &Name) -> bool {
    volume.as_str().starts_with(MISTAKE)
}

/// Takes effect only if no other request with this key has. A late copy of a revert would destroy data.
fn once(key: u32, command: Option<ControlRequest>) -> ControlRequest {
    let key = RecordKey::new(&format!("once/{key}")).expect("a valid key");
    let conditions = vec![Condition::At { key: key.clone(), revision: Revision(0) }];
    let change = RecordsChange { conditions, command, put: vec![(key, b"done".to_vec())], delete: Vec::new() };
    ControlRequest::RecordsChange(Box::new(change))
}

impl World {
    /// Whether the leader may have to purge what is expendable.
    pub(super) fn may_lack_room(&self) -> bool {
        let features = self.shape.features;
        features.has(Feature::NearlyFull) || features.has(Feature::Thick) || self.shape.disk_bytes <= 64 << 20
    }

    /// The second request uses up the key, in case the first is refused and a copy of it is still under way.
    fn try_once(&mut self, command: ControlRequest) -> [ControlRequest; 2] {
        self.undo.last_key += 1;
        [once(self.undo.last_key, Some(command)), once(self.undo.last_key, None)]
    }

    pub fn make_mistake(&mut self, rng: &mut Rng) {
        let number = u32::try_from(rng.below(u64::from(self.volume_count()))).expect("few");
        // At level 7 a revert keeps no undo snapshot.
        let may_begin = self.is_operator_idle() && !self.awaits_raise();
        if !may_begin || self.undo.episodes == EPISODES_MAX || self.is_lazy(number) {
            return;
        }
        self.undo.episodes += 1;
        let (volume, mut script) = (volume_name(number), Vec::new());
        let keep = ControlRequest::SnapshotKeep { volume: volume.clone(), before: Replacement::Restore };
        script.extend(self.try_once(keep));
        let source = rng.choose(&self.snapshots_that_are_there()).map(|(source, _)| source.clone());
        if let Some(source) = source.filter(|_| rng.one_in(2)) {
            let name = numbered(MISTAKE, self.undo.episodes);
            script.extend(self.try_once(ControlRequest::VolumeClone { source, names: vec![name.clone()], pool: None }));
            let delete = ControlRequest::VolumeToBin { name, with_snapshots: false, retention: None, at: 0 };
            script.extend(self.try_once(delete));
        }
        let reverts = self.clients.len() < CLIENTS_MAX;
        if reverts {
            self.trace(|| format!("volume {number} is reverted by mistake"));
            // What the guests write until the detach is in no snapshot but the one that the revert takes.
            script.push(ControlRequest::Detach { name: volume.clone().into(), gateway: None });
            let spare = self.may_lack_room().then(|| numbered(SPARE, self.undo.episodes));
            if let Some(name) = spare.clone() {
                let create = ControlRequest::SnapshotCreate { volume: volume.clone(), name, taken_at: 0, thin: false };
                script.extend(self.try_once(create));
            }
            script.push(ControlRequest::SnapshotList { volume: Some(volume.clone()) });
            self.undo.revert = Some(Revert { volume, spare, draw: rng.next_u64(), stage: Stage::Choosing });
        }
        script.into_iter().for_each(|request| self.ask_as_operator(request));
        if reverts {
            self.push_attach(number, AttachMode::Force);
        }
    }

    /// Takes the answer to one of the requests of this file, and goes on with the script. Returns false for others.
    pub(super) fn on_undo_answer(
        &mut self,
        request: &ControlRequest,
        result: &Result<ControlReply, ControlError>,
    ) -> bool {
        let is_returning = self.undo.revert.as_ref().is_some_and(|it| matches!(it.stage, Stage::Returning));
        let is_missing = |what: &str| matches!(result, Err(ControlError::NotFound { what: it, .. }) if it == what);
        let next = match (request, result) {
            (ControlRequest::SnapshotList { .. }, Ok(ControlReply::Snapshots(list))) => Some(self.on_listed(list)),
            (ControlRequest::RecordsChange(_), Ok(_) | Err(ControlError::Conflict(_))) if is_returning => {
                self.stats.used.set(Feature::Undo, true);
                Some(self.end_revert())
            }
            (ControlRequest::RecordsChange(_), _) if is_returning && is_missing("snapshot") => {
                let spare = self.undo.revert.as_ref().and_then(|revert| revert.spare.clone());
                spare.map(|spare| vec![self.way_back(spare)])
            }
            (ControlRequest::RecordsChange(_), Err(ControlError::Busy)) => None,
            (ControlRequest::RecordsChange(_), _) if !is_returning => Some(Vec::new()),
            (ControlRequest::RecordsChange(_) | ControlRequest::SnapshotList { .. }, _) => {
                if is_missing("volume") && self.restore_from_bin() {
                    return true;
                }
                None
            }
            _ => return false,
        };
        match next {
            Some(requests) => {
                self.operator.script.pop_front();
                requests.into_iter().rev().for_each(|request| self.operator.script.push_front(request));
                self.ask_next();
            }
            None => {
                self.trace(|| format!("{request:?} waits: {result:?}"));
                self.put(self.now + 20 * MS, ProcId::Operator, Input::WatchAgain);
            }
        }
        true
    }

    fn on_listed(&mut self, list: &[SnapshotInfo]) -> Vec<ControlRequest> {
        let Some(Revert { volume, spare, draw, stage }) = &self.undo.revert else { return Vec::new() };
        let (volume, spare, draw, stage) = (volume.clone(), spare.clone(), *draw, *stage);
        let is_spare = |snapshot: &SnapshotInfo| Some(&snapshot.name) == spare.as_ref();
        match stage {
            Stage::Choosing => {
                // A thick volume could lack the room to return to a larger size.
                let size = self.volumes_alive().iter().find(|it| it.name == volume).map(|it| it.size);
                let is_wrong =
                    |it: &&SnapshotInfo| it.state == SnapshotState::Available && Some(it.size) == size && !is_spare(it);
                let wrong: Vec<&SnapshotInfo> = list.iter().filter(is_wrong).collect();
                let is_safe = spare.is_none() || list.iter().any(is_spare);
                let Some((wrong, newest)) = Rng::new(draw).choose(&wrong).filter(|_| is_safe).zip(list.last()) else {
                    return self.end_revert();
                };
                self.undo.revert.iter_mut().for_each(|revert| revert.stage = Stage::Mistaken(newest.id));
                let snapshot = wrong.name.clone();
                let revert = ControlRequest::VolumeRevert { volume: volume.clone(), snapshot, force: false };
                let list = ControlRequest::SnapshotList { volume: Some(volume) };
                self.try_once(revert).into_iter().chain([list]).collect()
            }
            Stage::Mistaken(older) => {
                let undo = list.iter().find(|it| it.id > older && it.expires_at.is_some()).map(|it| it.name.clone());
                // Without either, the revert was refused. If it was not, the guests' history shows the loss.
                let Some(snapshot) = undo.or(spare) else { return self.end_revert() };
                self.undo.revert.iter_mut().for_each(|revert| revert.stage = Stage::Returning);
                self.undo.last_key += 1;
                vec![self.way_back(snapshot)]
            }
            Stage::Returning => Vec::new(),
        }
    }

    fn way_back(&self, snapshot: Name) -> ControlRequest {
        let volume = self.undo.revert.as_ref().expect("a revert is under way").volume.clone();
        once(self.undo.last_key, Some(ControlRequest::VolumeRevert { volume, snapshot, force: true }))
    }

    fn end_revert(&mut self) -> Vec<ControlRequest> {
        let Some(Revert { volume, spare: Some(name), .. }) = self.undo.revert.take() else { return Vec::new() };
        self.try_once(ControlRequest::SnapshotDelete { volume, name }).into()
    }

    /// Stands in for the day that passes after the faults. The final checks know only of the volumes' own stacks.
    pub(super) fn drop_mistakes(&mut self) {
        if self.undo.episodes == 0 || !self.is_operator_idle() {
            return;
        }
        let binned = self.bin().into_iter().filter(|entry| is_mistake(&entry.name));
        let mut requests: Vec<_> = binned.map(|entry| ControlRequest::BinPurge { volume: entry.id }).collect();
        let listed = self.newest_state().and_then(|state| state.query(&ControlRequest::SnapshotList { volume: None }));
        if let Some(Ok(ControlReply::Snapshots(all))) = listed {
            let left = all.into_iter().filter(|it| it.expires_at.is_some() || it.name.as_str().starts_with(SPARE));
            requests.extend(left.map(|it| ControlRequest::SnapshotDelete { volume: it.volume_name, name: it.name }));
        }
        for request in requests {
            self.undo.last_key += 1;
            self.ask_as_operator(once(self.undo.last_key, Some(request)));
        }
    }
}
