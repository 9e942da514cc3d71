//! Migration: a volume goes to another pool while it is used (docs/decisions/073-migration.md). First it is *leaving*: a barrier stops all
//! writes in the old pool. When that has passed, the volume gets a new backing, which is a clone of the former one, and the job flattens
//! that. A backing has its own id, since PGs refuse ids by ranges and place chunks by them. The former one goes with its last clone.
//! A volume with snapshots, a mirror or encryption has its frozen layers copied before it leaves (arrival.rs).
//! T1: while a volume is leaving its barrier is pending, nobody is granted it, and it has no snapshots without a copy. So nothing is written in the new pool
//! while something can still be written in the old one.
//! T2: sessions and generations go on. Those that were fenced before are never granted the new id, so the new pool needs no barrier
//! to fence them. It gets one all the same, whose lineage tells a restore of the metadata where the volume is.

use super::job::{check_rate, whole_blocks};
use crate::state::volumes::admit::{Condition, Operation};
use crate::state::volumes::layers::clone;
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Demand, Outcome, limit, wrong_state};
use ashlar_types::control::{BaseLayer, ControlError, Provision};
use ashlar_types::job::{JobKind, Migration};
use ashlar_types::{Name, PoolId, VolumeId};

impl ClusterState {
    pub(in crate::state) fn volume_migrate(
        &mut self,
        name: &Name,
        pool: &Name,
        provision: Option<Provision>,
        rate: Option<u64>,
        wants_new_key: bool,
    ) -> Outcome {
        let volume = self.usable_volume(name)?;
        let migration = Migration { pool: self.pool_for_volume(Some(pool))?, provision };
        check_rate(rate)?;
        if let Some(job) = self.job_of(volume.id()).filter(|job| job.goes_to(migration.pool))
            && (!wants_new_key || self.is_encrypted(job.volume))
        {
            return self.job_reply(job.id);
        }
        let moves_on = self.can_move_on(volume, migration.pool);
        self.admit_by(volume, Operation::Move, |condition| !(moves_on && matches!(condition, Condition::Activity(_))))?;
        self.check_room_for_jobs()?;
        if provision == Some(Provision::Eager) {
            self.admit_by(volume, Operation::MakeEager, |condition| condition == Condition::Nonpersistent)?;
        }
        self.check_base(volume, "move")?;
        // One for leaving and one for being vacated, or one for being flattened.
        if self.backing_of(volume).stack_revision.0 > u32::MAX - 2 {
            return Err(limit(format!("volume {name} has reached the maximum stack revision")));
        }
        let id = volume.id();
        let total = if self.keeps_backing(volume, migration.pool, wants_new_key) {
            let size = self.left_behind(volume, pool, provision)?.size;
            self.give_base(id);
            size
        } else {
            self.check_leaving(volume, migration)?;
            if self.needs_target(volume, migration.pool, wants_new_key) {
                self.check_room_for_copies(volume, migration)?;
                self.give_base(id);
                let encrypts = wants_new_key || self.is_encrypted(id) || self.pool_encrypts(migration.pool);
                let job = self.begin_move(id, migration, rate, encrypts);
                return self.job_reply(job);
            }
            self.begin_leaving(id);
            self.volumes.table[&id].size
        };
        let job = self.begin_job(JobKind::Migrate(migration), id, 0, whole_blocks(total), rate);
        self.job_reply(job)
    }

    /// Whether a migration has nothing to do but to finish an earlier one.
    pub(super) fn keeps_backing(&self, volume: &Volume, to: PoolId, wants_new_key: bool) -> bool {
        to == self.backing_of(volume).pool && !wants_new_key && !self.would_gain_slice(volume)
    }

    /// Whether the volume's layers are copied before its cutover. For an encrypted volume, that lets the new key be stored
    /// before any gateway needs it.
    pub(super) fn needs_target(&self, volume: &Volume, pool: PoolId, wants_new_key: bool) -> bool {
        let backing = self.backing_of(volume);
        let encrypts = wants_new_key || backing.key.is_some() || self.pool_encrypts(pool);
        let has_layers = !volume.snapshots.is_empty() || backing.tail().is_some() || self.is_nonpersistent(volume.id());
        encrypts || has_layers || self.is_mirrored(volume.id()) || pool == backing.pool
    }

    /// A job that copies a tail cannot be cancelled. Its way out is another move, which takes the tail along (Q4).
    pub(super) fn can_move_on(&self, volume: &Volume, to: PoolId) -> bool {
        let backing = self.backing_of(volume);
        let is_in_tail = backing.tail().is_some() && self.base_of(backing).is_some() && backing.moves_to.is_none();
        self.rules().moves_on_from_tails() && is_in_tail && to != backing.pool
    }

    /// T1: the new stack revision is never granted.
    pub(super) fn begin_leaving(&mut self, volume: VolumeId) {
        let revision = &mut self.backing_mut(volume).stack_revision;
        revision.0 = revision.0.saturating_add(1);
        self.raise_floor(volume, |_| {});
    }

    /// What a migration that was given up has not copied.
    fn left_behind(
        &self,
        volume: &Volume,
        pool: &Name,
        provision: Option<Provision>,
    ) -> Result<BaseLayer, ControlError> {
        let name = &volume.name;
        let is_former = |origin: &BaseLayer| self.formers(volume.id()).any(|(former, _)| former == origin.volume);
        if provision.is_some_and(|provision| provision != self.provision_of(volume.id())) {
            let way = format!("use `volume set {name} --provision` to change its provisioning mode");
            return Err(wrong_state(format!("volume {name} is already in pool {pool}; {way}")));
        }
        self.backing_of(volume)
            .origin
            .filter(is_former)
            .ok_or_else(|| wrong_state(format!("volume {name} is already in pool {pool}")))
    }

    fn check_leaving(&self, volume: &Volume, migration: Migration) -> Result<(), ControlError> {
        let (name, Migration { pool, provision }) = (&volume.name, migration);
        let refusal = format!("cannot migrate volume {name}");
        if !volume.snapshots.is_empty() && !self.rules().moves_snapshots() {
            return Err(wrong_state(format!("{refusal}: it has snapshots")));
        }
        if self.origins(self.backing_of(volume)).count() >= clone::LEVELS_MAX {
            let most = format!("it has {} ancestors, which is the maximum clone depth", clone::LEVELS_MAX);
            return Err(limit(format!("{refusal}: {most}; run `volume flatten {name}` first")));
        }
        let arriving = self.volumes.jobs.all().filter(|job| job.goes_to(pool) && self.is_leaving(job.volume)).count();
        self.check_room_for_volumes(pool, arriving + 1)?;
        self.check_promise(pool, volume.size)?;
        if self.provision_of(volume.id()) == Provision::Thin && provision.is_some_and(|to| to != Provision::Thin) {
            self.check_reserve(volume.size)?;
        }
        // Its clients wait for every PG of the old pool, and then need those of the new one.
        [self.backing_of(volume).pool, pool].into_iter().try_for_each(|pool| self.check_all_serve(pool, &refusal))
    }

    /// What has to be kept free in the new pool, if anything.
    pub(crate) fn demand_of_migration(
        &self,
        name: &Name,
        pool: &Name,
        provision: Option<Provision>,
        wants_new_key: bool,
    ) -> Option<Demand> {
        let volume = self.volume(name).ok()?;
        let is_reserved = provision.unwrap_or_else(|| self.provision_of(volume.id())) != Provision::Thin;
        let moves = self.pool_for_volume(Some(pool)).is_ok_and(|pool| !self.keeps_backing(volume, pool, wants_new_key));
        (is_reserved && moves).then(|| self.demand_of_new(Some(pool), volume.size))
    }

    /// T1
    pub(in crate::state) fn is_leaving(&self, volume: VolumeId) -> bool {
        self.leaves_by(volume).is_some()
    }

    fn leaves_by(&self, volume: VolumeId) -> Option<Migration> {
        let target = self.ready_target_of(volume);
        let migration = self.volumes.jobs.of(target.unwrap_or(volume))?.migration()?;
        (target.is_some() || migration.pool != self.backing(volume).pool).then_some(migration)
    }

    /// The floor of a volume holds: if it is leaving, nothing of it changes in the old pool any more.
    pub(in crate::state) fn arrive(&mut self, former: VolumeId) {
        let Some(Migration { pool, provision }) = self.leaves_by(former) else { return };
        let target = self.ready_target_of(former);
        let id = target.unwrap_or(VolumeId(self.next.volume));
        let origin =
            BaseLayer { volume: former, layer: self.backing(former).top, size: self.volumes.table[&former].size };
        let departure = self.leave_backing(former);
        self.backing_mut(former).clones.entry(origin.layer).or_default().insert(id);
        if target.is_some() {
            let base = self.take_snapshots_along(&departure, id, origin);
            self.vacate(former, &departure.layers);
            self.finish_cutover(departure, id, provision, base);
            self.raise_floor(id, |_| {});
            self.revise_merges(id);
        } else {
            self.volumes.jobs.hand_over(former, id, whole_blocks(origin.size));
            self.vacate(former, &departure.layers);
            let name = self.describe(self.backing(former)).name.clone();
            let added = self.add_backing(name, origin.size, pool, Some(origin));
            assert!(added == id, "O1: {former} names who stands on it");
            self.enter_backing(&departure, id, |_| unreachable!("T1: a volume with snapshots has a target"));
            self.finish_cutover(departure, id, provision, None);
            if self.rules().records_moves() {
                self.renew_lineage(id);
            }
        }
        self.wipe_after_new_key(id, former);
    }

    pub(in crate::state) fn wipe_after_new_key(&mut self, id: VolumeId, former: VolumeId) {
        let pool = self.backing(id).pool;
        // The move has encrypted the volume, or its only purpose was a new key.
        if self.is_encrypted(id) && (!self.is_encrypted(former) || self.backing(former).pool == pool) {
            self.wipe_formers(id);
        }
    }

    /// A wipe of the volume must reach this backing too, even the target of a move that has been given up.
    pub(in crate::state) fn add_former(&mut self, volume: VolumeId, former: VolumeId) {
        let (mut formers, pool) = (std::mem::take(&mut self.volume_mut(volume).formers), self.backing(former).pool);
        formers.retain(|earlier, was_in| *was_in != pool || self.backings().contains_key(earlier));
        formers.insert(former, pool);
        self.volume_mut(volume).formers = formers;
    }

    /// The other backings under which OSDs may still have the volume's data, with their pools.
    pub(in crate::state) fn formers(&self, volume: VolumeId) -> impl Iterator<Item = (VolumeId, PoolId)> + '_ {
        self.volumes
            .table
            .get(&volume)
            .into_iter()
            .flat_map(|volume| &volume.formers)
            .map(|(former, pool)| (*former, *pool))
    }

    pub(in crate::state) fn assert_migrations(&self) {
        for job in self.volumes.jobs.all().filter(|job| self.is_leaving(job.volume)) {
            let volume = &self.volumes.table[&job.volume];
            let name = &volume.name;
            let backing = self.backing_of(volume);
            assert!(backing.settled < backing.stack_revision, "T1: {name} leaves behind a barrier");
            let needs_no_copies = volume.snapshots.is_empty() && self.mode_base(volume.id()).is_none();
            assert!(needs_no_copies || backing.moves_to.is_some(), "T1: all of {name} goes along");
            assert!(job.worker.is_none() && !self.is_in_bin(volume.id()), "T1: nobody works on {name} yet");
        }
        for volume in self.volumes.table.values() {
            let is_vacant = |former| self.volumes.table.get(former).is_none();
            assert!(volume.formers.keys().all(is_vacant), "the former backings of {} have no volume", volume.name);
        }
    }
}
