//! Disks and metadata directories that come back older, empty or twice, and an operator who puts the current ones
//! back when the cluster asks for them.

use super::osd::OsdProcess;
use super::{Purpose, World};
use crate::clock::{Instant, MS, SECOND};
use crate::net::ProcId;
use crate::plant::Plant;
use crate::run::Reason;
use ashlar_mds_core::node::DurableState;
use ashlar_mds_core::state::{ClusterState, Finding};
use ashlar_sim_disk::SimDisk;
use ashlar_types::control::ControlRequest;
use ashlar_types::history::Rollback;
use ashlar_types::rng::Rng;
use ashlar_types::{BootId, MdsId, OsdId};
use std::collections::BTreeMap;

/// Copies of all disks and metadata directories, as a snapshot of running machines would take them.
#[derive(Clone, Debug)]
pub struct Copies {
    pub disks: BTreeMap<OsdId, SimDisk>,
    pub directories: BTreeMap<MdsId, DurableState>,
    pub backup: Option<ClusterState>,
}

/// The current state that was moved aside.
#[derive(Debug, Default)]
pub(super) struct MovedAside {
    disks: BTreeMap<OsdId, SimDisk>,
    directories: BTreeMap<MdsId, DurableState>,
}

impl World {
    /// Whether every daemon runs and every PG is served with all its members.
    pub fn is_at_work(&self) -> bool {
        let is_registered =
            |(id, osd): (&OsdId, &OsdProcess)| self.truth.osds.get(id).is_some_and(|i| i.boot == osd.boot);
        let active = self.osds.values().flat_map(|osd| &osd.machine).flat_map(|machine| machine.active_pgs());
        self.is_all_in_sync()
            && self.osds.iter().all(is_registered)
            && self.mds.values().all(|mds| mds.process.is_up)
            && self.mds_leader().is_some()
            && active.filter(|(pg, epoch)| self.truth.pgs[pg].epoch == *epoch).count() == self.truth.pgs.len()
    }

    pub fn take_copies(&mut self, rng: &mut Rng) -> Copies {
        self.trace(|| "all disks and metadata directories are copied".to_owned());
        let mut disks: BTreeMap<_, _> = self.osds.iter().map(|(id, osd)| (*id, osd.disk.clone())).collect();
        disks.values_mut().for_each(|disk| disk.crash(rng));
        let directories = self.mds.iter().map(|(id, mds)| (*id, mds.durable.clone())).collect();
        Copies { disks, directories, backup: self.newest_state().cloned() }
    }

    /// The OSD stops, and starts after `down` on the copy, or on a disk that was formatted with its id.
    pub fn replace_disk(&mut self, osd: OsdId, copy: Option<SimDisk>, down: Instant) {
        self.crash_osd_silently(osd, true, down);
        self.trace(|| format!("{osd} gets {} disk", if copy.is_some() { "an older" } else { "a blank" }));
        let disk = copy.unwrap_or_else(|| self.format_disk(osd).expect("it was formatted before"));
        let current = std::mem::replace(&mut self.osds.get_mut(&osd).expect("it has just crashed").disk, disk);
        self.moved_aside.disks.insert(osd, current);
        self.stats.rollbacks += 1;
    }

    /// The metadata service has refused an OSD's process because of a rollback.
    pub(super) fn on_disk_refused(&mut self, osd: OsdId, why: &str) {
        // Old metadata refuses every OSD, and its answer may arrive after it is gone.
        let is_of_metadata = |osd: &OsdId| why == Rollback::MetadataOlder { osd: *osd }.to_string();
        if self.stats.rollbacks > 0 && self.osds.keys().any(is_of_metadata) {
            return;
        }
        let Some(current) = self.moved_aside.disks.remove(&osd) else {
            return self.fail(Reason::Stopped(format!("{osd} is refused on its current disk: {why}")));
        };
        self.crash_osd_silently(osd, false, 50 * MS);
        self.trace(|| format!("{osd} is refused and gets its current disk back"));
        self.osds.get_mut(&osd).expect("it was just refused").disk = current;
    }

    /// From here on, the disk that the OSD runs on is its current one.
    pub(super) fn on_disk_accepted(&mut self, osd: OsdId) {
        self.moved_aside.disks.remove(&osd);
    }

    /// A second process starts on a copy of a running OSD's disk. All that it does before it is let in is to ask.
    pub fn start_twin(&mut self, osd: OsdId, copy: SimDisk) {
        self.trace(|| format!("a second process of {osd} starts on a copy of its disk"));
        let disk = match self.mount_copy(osd, copy) {
            Ok(mounted) => Box::new(mounted.evidence()),
            Err(reason) => return self.fail(reason),
        };
        let boot = BootId(self.rng.next_u64() | 1);
        let process = self.osd_process(osd, boot);
        let request = match self.plant {
            Some(Plant::TwinEvictsOriginal) => process.into(),
            _ => ControlRequest::OsdStart { process: Box::new(process), disk, hardware: None },
        };
        self.call(ProcId::Osd(osd), Purpose::ToBeRefused, request);
    }

    /// The node stops, and starts after `down` on the copy or on an empty directory.
    pub fn replace_directory(&mut self, id: MdsId, copy: Option<DurableState>, down: Instant) -> DurableState {
        self.crash_mds(id);
        self.restart_mds_in(id, down);
        self.trace(|| format!("{id} gets {} directory", if copy.is_some() { "another" } else { "an empty" }));
        self.stats.rollbacks += 1;
        let directory = copy.unwrap_or_else(|| DurableState::joining(self.cluster));
        std::mem::replace(&mut self.mds.get_mut(&id).expect("it has just crashed").durable, directory)
    }

    /// Until [`World::bring_metadata_back`].
    pub fn roll_metadata_back(&mut self, copies: BTreeMap<MdsId, DurableState>, down: Instant) {
        for (id, copy) in copies {
            let current = self.replace_directory(id, Some(copy), down);
            self.moved_aside.directories.insert(id, current);
        }
        // The id would be given out twice.
        let request = ControlRequest::OsdCreate { host: "new-host".into() };
        self.call(ProcId::Osd(OsdId(1)), Purpose::ToBeRefused, request);
    }

    pub(super) fn is_metadata_old(&self) -> bool {
        !self.moved_aside.directories.is_empty()
    }

    pub fn bring_metadata_back(&mut self) {
        self.give_up_refused_calls();
        for (id, current) in std::mem::take(&mut self.moved_aside.directories) {
            self.replace_directory(id, Some(current), SECOND / 2);
        }
    }

    pub fn give_up_refused_calls(&mut self) {
        for osd in self.osds.values_mut() {
            osd.process.calls.retain(|_, call| call.purpose != Purpose::ToBeRefused);
        }
    }

    /// `ashlar mds restore`, while all daemons are stopped. It falls back to the newest directory where the backup
    /// would lose something, which the checkers could not tell from a bug.
    pub fn restore_metadata(&mut self, backup: Option<ClusterState>) {
        let surveys = self.survey_disks();
        let salvaged = self.mds.values().filter_map(|mds| mds.durable.newest_state(&mds.config).ok());
        let newest = salvaged.max_by_key(ClusterState::applied).expect("there is a node");
        let reads =
            [ControlRequest::VolumeList, ControlRequest::JobList, ControlRequest::SnapshotList { volume: None }];
        let backup = backup.filter(|backup| reads.iter().all(|read| backup.query(read) == newest.query(read)));
        let is_harmless = |finding: &Finding| matches!(finding, Finding::Unplaced(_));
        let restore = |state: ClusterState| state.restored(&surveys, self.now / SECOND);
        let of_backup =
            backup.map(restore).filter(|r| r.as_ref().is_ok_and(|(_, found)| found.iter().all(is_harmless)));
        let source = if of_backup.is_some() { "a backup" } else { "the newest directory" };
        let state = match of_backup.unwrap_or_else(|| restore(newest)) {
            Ok((state, _)) => state,
            Err(error) => return self.fail(Reason::Stopped(format!("the restore is refused: {error}"))),
        };
        self.trace(|| format!("the metadata is restored from {source}"));
        let id = MdsId(1);
        self.shape.mds_nodes = 1;
        self.mds.retain(|other, _| *other == id);
        let mds = self.mds.get_mut(&id).expect("nodes are numbered from 1");
        mds.config.peers.retain(|other, _| *other == id);
        mds.durable = DurableState::restored(&mds.config, &state);
        self.stats.rollbacks += 1;
    }

    /// Catching up a member that differs would hide the bug that made it differ.
    pub(super) fn check_no_copy_is_outdated(&mut self, osd: OsdId, warning: &str) {
        let found = self.osds[&osd].machine.as_ref().map_or(0, |machine| machine.outdated_copies());
        if found > 0 && self.stats.rollbacks == 0 {
            self.fail(Reason::Stores(format!("R16: nothing was rolled back, and {osd} warns: {warning}")));
        }
    }
}
