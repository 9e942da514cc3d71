//! Takes a site back to an earlier state: all of it, or only its metadata, as `ashlar mds restore` does.

use crate::cluster::Group;
use crate::report::{Check, Checked};
use crate::world::Site;
use ashlar_mds_core::state::Finding;
use ashlar_types::Name;
use ashlar_types::mirror::MirrorRole;
use std::slice::from_ref;

impl Site {
    pub async fn restore_once(self) {
        self.sleep(1000, 35_000).await;
        if self.one_in(2) { self.roll_back().await } else { self.restore_metadata().await }
    }

    fn has_unsettled_point(&self) -> bool {
        self.expected.borrow().iter().any(|expected| !expected.unsettled.is_empty())
    }

    async fn roll_back(&self) {
        let patience = self.now() + self.pick(&[0, 30_000, 30_000]);
        let is_open_to_late_writes = |group: &Group| {
            let (expected, truth) = (self.expect(group), self.truth(group));
            !expected.unsettled.is_empty()
                && expected.last_write.is_some_and(|write| truth.history.time(write) + 300 > self.now())
        };
        while !self.world.groups.iter().any(|group| is_open_to_late_writes(group)) && self.now() < patience {
            self.sleep(5, 30).await;
        }
        self.log(format_args!("is saved"));
        let (cluster, expected) = (self.cluster().clone(), self.expected.borrow().clone());
        let locks = self.locks.borrow().clone();
        self.sleep(500, self.pick(&[4000, 20_000])).await;
        self.stop_for_restore();
        self.stored.replace(cluster);
        self.expected.replace(expected);
        self.locks.replace(locks);
        self.count("restore: whole site");
        self.count_if(self.has_unsettled_point(), "restore: whole site with an unsettled point");
    }

    async fn restore_metadata(&self) {
        while self.has_unsettled_point() {
            self.sleep(20, 100).await;
        }
        self.log(format_args!("backs up its metadata"));
        let (backup, locks, saved_at) = (self.cluster().state.clone(), self.locks.borrow().clone(), self.now());
        self.sleep(100, self.pick(&[1500, 4000, 15_000])).await;
        // A restore does not detect a snapshot deletion that is still merging (docs/guide/recover.md).
        while !self.cluster().is_quiet() {
            self.sleep(20, 100).await;
        }
        self.stop_for_restore();
        let survey = self.cluster().disks.survey(backup.cluster());
        let (state, findings) = backup.restored(&[survey], self.clock() / 1000).expect("the survey is complete");
        self.log(format_args!("restores its metadata: {findings:?}"));
        let rebuilt = findings.iter().filter_map(|finding| match finding {
            Finding::Rebuilt(name) => {
                Some((name, self.cluster().read(from_ref(name), self.staged_on(name).as_ref())?.0))
            }
            _ => None,
        });
        let rebuilt: Vec<_> = rebuilt.collect();
        let is_replica = |group: &Group| self.mirror(group).is_some_and(|mirror| mirror.role == MirrorRole::Replica);
        let were_replicas: Vec<bool> = self.world.groups.iter().map(|group| is_replica(group)).collect();
        self.stored.borrow_mut().state = state;
        self.stored.borrow_mut().start_osd();
        self.report(self.check_restored_locks(locks, &findings));
        let mut volumes = self.world.groups.iter().flat_map(|group| &group.volumes);
        self.count_if(volumes.any(|name| self.is_importing(name)), "import: metadata restored meanwhile");
        for (group, was_replica) in self.world.groups.iter().zip(were_replicas) {
            let went_back = group.volumes.iter().any(|name| findings.contains(&Finding::WentBack(name.clone())));
            self.report(
                Check::LostWrite.require(was_replica || !went_back, || format!("{} was not rebuilt", group.name)),
            );
            let standby = self.mirror(group).filter(|mirror| mirror.role != MirrorRole::Primary);
            let snapshot = standby.iter().flat_map(|m| &m.kept).rfind(|name| name.as_str().starts_with("restored-"));
            for (name, image) in rebuilt.iter().filter(|(name, _)| group.volumes.contains(name)) {
                self.count(if standby.is_some() { "restore: replica rebuilt" } else { "restore: volume rebuilt" });
                let is_whole = self.cluster().read(from_ref(name), snapshot).is_some_and(|found| found.0 == *image);
                self.report(
                    Check::LostWrite.require(is_whole, || format!("the restore has changed the data of {name}")),
                );
            }
            let has_loss = findings.iter().any(|finding| match finding {
                Finding::WentBack(name)
                | Finding::LayersGone(name)
                | Finding::Deleted(name)
                | Finding::Moved(name)
                | Finding::KeyLost(name) => group.volumes.contains(name),
                // A write from before a later resync was only in a snapshot.
                Finding::Rebuilt(name) => (was_replica || standby.is_some()) && group.volumes.contains(name),
                _ => false,
            });
            self.count(if has_loss { "restore: metadata with loss" } else { "restore: metadata without loss" });
            self.report(self.check_restored(group, has_loss, saved_at));
        }
    }

    /// The snapshot below a partial transfer to this volume.
    fn staged_on(&self, volume: &Name) -> Option<Name> {
        let group = self.world.groups.iter().find(|group| group.volumes.contains(volume))?;
        Some(self.mirror(group)?.incoming?.base?.snapshot())
    }

    fn stop_for_restore(&self) {
        self.crash();
        self.restored_at.set(Some(self.now()));
        for group in &self.world.groups {
            let mut truth = self.truth(group);
            (truth.was_forced, truth.was_rewound, truth.was_restored) = (true, true, true);
            truth.extra_points += 1;
        }
    }

    /// The operator accepts the losses that the restore reports. Without one, the site must be consistent and complete.
    fn check_restored(&self, group: &Group, has_loss: bool, saved_at: u64) -> Checked {
        let (old, mirror) = (self.expect(group).clone(), self.mirror(group));
        self.expect(group).forget_volumes();
        if let Some(mirror) = mirror.filter(|mirror| mirror.role != MirrorRole::Primary) {
            if let Some(newest) = mirror.newest() {
                let point = self.point_truth(group, newest.id)?;
                self.expect(group).branch(point.version, point.sizes);
            }
            let truth = self.truth(group);
            let Some(write) = old.last_write.filter(|write| !has_loss && truth.history.time(*write) > saved_at) else {
                return Ok(());
            };
            let mut kept = mirror.kept.iter().filter_map(|name| self.cluster().read(&group.volumes, Some(name)));
            let is_kept = kept.any(|(image, _)| image == *truth.history.image(write));
            return Check::LostWrite.require(is_kept, || format!("the restored replica has no snapshot of {write:?}"));
        }
        let Some((image, sizes)) = self.cluster().read(&group.volumes, None) else { return Ok(()) };
        let version = match old.tip() {
            Some(tip) if !has_loss => tip,
            _ => self.truth(group).history.root(image, self.now()),
        };
        self.expect(group).branch(version, sizes);
        self.check_data(group)
    }
}
