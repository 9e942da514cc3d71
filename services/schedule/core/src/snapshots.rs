//! Takes the snapshots of a run, and deletes expired ones.

use crate::run::{Attempt, Status, Unit};
use crate::{Host, RequestError, expiry, reads};
use ashlar_types::VolumeId;
use ashlar_types::control::{ControlRequest, ScheduledSnapshot, VolumeInfo};
use std::collections::{BTreeMap, BTreeSet};

const SETTLE_MILLIS: u64 = 60_000;
/// Bounds the work of one log entry.
const EXPIRE_BATCH: usize = 64;

/// The schedule's snapshots of some volumes, newest first.
#[derive(Default)]
pub(crate) struct Snapshots(BTreeMap<VolumeId, Vec<ScheduledSnapshot>>);

impl Snapshots {
    pub(crate) fn of(&self, volume: &VolumeInfo) -> &[ScheduledSnapshot] {
        self.0.get(&volume.id).map_or(&[], Vec::as_slice)
    }

    /// The newest snapshot of each volume, if they are available and of one run.
    pub(crate) fn newest(&self, unit: Unit<'_>) -> Option<Vec<&ScheduledSnapshot>> {
        let set: Vec<_> = unit.iter().map(|volume| self.of(volume).first()).collect::<Option<_>>()?;
        set.iter().all(|snapshot| snapshot.is_available && snapshot.run == set[0].run).then_some(set)
    }

    fn is_creating(&self, unit: Unit<'_>) -> bool {
        unit.iter().flat_map(|volume| self.of(volume)).any(|snapshot| !snapshot.is_available)
    }
}

impl<H: Host> Attempt<'_, H> {
    /// Gives each unit a current snapshot, and each volume its status.
    pub(crate) async fn take_snapshots(&mut self, batch: &[Unit<'_>]) -> Result<Snapshots, RequestError> {
        let mut after = self.settle(batch).await?;
        let unchanged = self.find_unchanged(batch, &after).await;
        let mut wanted = batch.to_vec();
        wanted.retain(|unit| !self.has_failed(unit) && !self.is_taken(unit, &after));
        for unit in wanted.extract_if(.., |unit| unit.iter().all(|volume| unchanged.contains(&volume.id))) {
            self.set(unit, Status::Unchanged);
        }
        let (run, name) = (self.run, self.stored.schedule.run_name(self.run.started_at));
        let ids = |units: &[Unit<'_>]| units.iter().copied().flatten().map(|volume| volume.id).collect();
        if wanted.len() > 1 {
            let (name, volumes, taken_at) = (name.clone(), ids(&wanted), self.host.now());
            // A refusal, like a volume that is left out, is explained by the requests below.
            self.refusal_of(ControlRequest::ScheduledCreateEach { run, name, volumes, taken_at }).await?;
            after = self.settle(batch).await?;
            wanted.retain(|unit| !self.has_failed(unit) && !self.is_taken(unit, &after));
        }
        for unit in &wanted {
            let (name, volumes, taken_at) = (name.clone(), ids(&[*unit]), self.host.now());
            if let Some(why) = self.refusal_of(ControlRequest::ScheduledCreate { run, name, volumes, taken_at }).await?
            {
                self.set(unit, Status::Failed(why));
            }
        }
        if !wanted.is_empty() {
            after = self.settle(batch).await?;
        }
        for unit in batch {
            if self.is_taken(unit, &after) {
                self.set(unit, Status::Created);
            } else if !self.statuses.contains_key(&unit[0].stable_id()) {
                self.set(unit, Status::snapshot_lost());
            }
        }
        Ok(after)
    }

    pub(crate) async fn refusal_of(&self, request: ControlRequest) -> Result<Option<String>, RequestError> {
        match self.host.request(self.stored.guard(request)).await {
            Ok(_) => Ok(None),
            Err(RequestError::Refused(why)) => Ok(Some(why.to_string())),
            Err(error) => Err(error),
        }
    }

    /// Counts only available snapshots, so a failed run pushes none out.
    pub(crate) async fn apply_retention(&mut self, batch: &[Unit<'_>], all: &Snapshots) -> Result<(), RequestError> {
        let mut expired = Vec::new();
        for unit in batch.iter().filter(|unit| !all.is_creating(unit)) {
            let copies = unit.iter().map(|volume| all.of(volume).iter().collect()).collect();
            let stamp = |snapshot: &&ScheduledSnapshot| (snapshot.run.started_at, snapshot.taken_at);
            expired.extend(expiry::expired(&self.stored.schedule.policy.keep, &self.zone, copies, stamp));
        }
        self.expired += self.delete_snapshots(expired).await?;
        Ok(())
    }

    /// Returns how many were neither in use nor locked.
    pub(crate) async fn delete_snapshots(&self, mut expired: Vec<&ScheduledSnapshot>) -> Result<u64, RequestError> {
        expired.retain(|snapshot| !snapshot.is_in_use);
        // The members of a group have consecutive ids, and go in one log entry.
        expired.sort_by_key(|snapshot| snapshot.id);
        let mut requests: Vec<Vec<_>> = Vec::new();
        for set in expired.chunk_by(|a, b| a.run == b.run) {
            let ids = set.iter().map(|snapshot| (snapshot.volume, snapshot.id));
            match requests.last_mut().filter(|request| request.len() + set.len() <= EXPIRE_BATCH) {
                Some(request) => request.extend(ids),
                None => requests.push(ids.collect()),
            }
        }
        for snapshots in requests {
            let expire = ControlRequest::ScheduledExpire { schedule: self.run.schedule, snapshots };
            self.host.request(self.stored.guard(expire)).await?;
        }
        Ok(expired.len() as u64)
    }

    /// Lists the snapshots once none is being created. A unit for which that takes too long has failed.
    pub(crate) async fn settle(&mut self, batch: &[Unit<'_>]) -> Result<Snapshots, RequestError> {
        let mut waited = 0;
        loop {
            let volumes = batch.iter().copied().flatten().map(|volume| volume.id).collect();
            let mut all = Snapshots::default();
            for snapshot in reads::snapshots(self.host, self.run.schedule, Some(volumes)).await?.into_iter().rev() {
                all.0.entry(snapshot.volume).or_default().push(snapshot);
            }
            let pending: Vec<_> = batch.iter().filter(|unit| all.is_creating(unit) && !self.has_failed(unit)).collect();
            if pending.is_empty() || waited >= SETTLE_MILLIS {
                let reason = "its snapshot is still being created after a minute; see `ashlar status`";
                pending.into_iter().for_each(|unit| self.set(unit, Status::Failed(reason.into())));
                return Ok(all);
            }
            let pause = waited.clamp(10, 2000);
            self.host.sleep(pause).await;
            waited += pause;
        }
    }

    fn is_taken(&self, unit: Unit<'_>, all: &Snapshots) -> bool {
        all.newest(unit).is_some_and(|set| set[0].run == self.run)
    }

    /// The volumes that equal their newest snapshot. In doubt, a volume has changed.
    async fn find_unchanged(&mut self, batch: &[Unit<'_>], all: &Snapshots) -> BTreeSet<VolumeId> {
        let candidates = batch.iter().filter_map(|unit| {
            // A resize or a revert changes a volume without a write.
            let may_equal = |(snapshot, volume): (&&ScheduledSnapshot, &VolumeInfo)| {
                snapshot.size == volume.size
                    && volume.layers.contains(&snapshot.layer)
                    && (snapshot.is_in_group || unit.len() == 1)
            };
            all.newest(unit).filter(|set| set[0].run != self.run && set.iter().zip(*unit).all(may_equal))
        });
        let candidates: Vec<_> = candidates.flatten().collect();
        if candidates.is_empty() || !self.detects_changes {
            return BTreeSet::new();
        }
        let answers = self.host.unwritten_since(&candidates).await;
        self.detects_changes = answers.is_some();
        let unwritten = candidates.iter().zip(answers.unwrap_or_default()).filter(|(_, is_unwritten)| *is_unwritten);
        unwritten.map(|(snapshot, _)| snapshot.volume).collect()
    }
}
