//! Jobs that move copies: what an operator changes of an OSD or a pool gets an id, by which it is followed, paused and taken back.
//! The setting makes the planner move copies; the job counts them, holds them back, and remembers the setting before.
//! M1: at most one job for an OSD or a pool; a newer wish replaces it. M2: a pause never holds back a PG that has lost a copy.

use crate::state::{ClusterState, Outcome, invalid, not_found, wrong_state};
use ashlar_types::control::ControlReply;
use ashlar_types::hardware::Drives;
use ashlar_types::layout::{MoveReason, OsdPlace, Out, PgMove};
use ashlar_types::recovery::{MoveGoal, MoveJob};
use ashlar_types::view::{PgConfig, PoolInfo};
use ashlar_types::{BootId, JobId, OsdId, PgId};
use serde::{Deserialize, Serialize};
use std::cell::LazyCell;
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct MoveRecord {
    pub(in crate::state) goal: MoveGoal,
    before: Vec<Setting>,
    pub(in crate::state) paused: bool,
    /// Moves that were begun for it.
    begun: u64,
    /// PGs of those that had not ended when the last one began.
    pub(in crate::state) moving: BTreeSet<PgId>,
}

/// What cancelling restores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Setting {
    Osd { osd: OsdId, weight: u32, is_out: bool },
    Pool(PoolInfo),
}

impl Setting {
    fn of(osd: OsdId, place: &OsdPlace) -> Setting {
        Setting::Osd { osd, weight: place.weight, is_out: place.out == Some(Out::Asked) }
    }
}

fn serves(next: &PgMove, goal: MoveGoal) -> bool {
    match goal {
        MoveGoal::Drain(osd) | MoveGoal::Replace { osd, .. } => next.from == Some(osd),
        MoveGoal::Reweight(osd) => next.from == Some(osd) || next.to == Some(osd),
        MoveGoal::Replicas(pool) => next.pg.pool == pool && next.reason == MoveReason::Copies,
    }
}

impl ClusterState {
    pub fn is_drain_job(&self, job: JobId) -> bool {
        self.placement.recovery.jobs.get(&job).is_some_and(|job| matches!(job.goal, MoveGoal::Drain(_)))
    }

    /// An operator has changed the OSD's place from this.
    pub(super) fn begin_osd_job(&mut self, osd: OsdId, before: &OsdPlace) {
        let now = self.place(osd);
        let share = |place: &OsdPlace| if place.takes_nothing() { 0 } else { place.weight };
        // What is said of an OSD before its first start moves nothing.
        if share(&now) != share(before) && self.boot_of(osd) != BootId(0) {
            let goal = if now.takes_nothing() { MoveGoal::Drain(osd) } else { MoveGoal::Reweight(osd) };
            self.begin_move_job(goal, vec![Setting::of(osd, before)]);
        }
    }

    pub(super) fn begin_pool_job(&mut self, before: PoolInfo) {
        if self.placement.pools[&before.id].value.info.replicas != before.replicas {
            self.begin_move_job(MoveGoal::Replicas(before.id), vec![Setting::Pool(before)]);
        }
    }

    fn begin_move_job(&mut self, goal: MoveGoal, before: Vec<Setting>) {
        if self.placement.pgs.is_empty() {
            return;
        }
        self.end_jobs_like(goal);
        let record = MoveRecord { goal, before, paused: false, begun: 0, moving: BTreeSet::new() };
        self.placement.recovery.jobs.insert(self.volumes.take_job_id(), record);
    }

    /// M1
    pub(in crate::state) fn end_jobs_like(&mut self, goal: MoveGoal) {
        let is_like = |other: MoveGoal| other == goal || (goal.osd().is_some() && other.osd() == goal.osd());
        self.placement.recovery.jobs.retain(|_, job| !is_like(job.goal));
    }

    pub(in crate::state) fn osd_replace(&mut self, osd: OsdId, with: OsdId) -> Outcome {
        if let Some(unknown) =
            [osd, with].into_iter().find(|id| !self.placement.osds.contains_key(id) || self.is_removed(*id))
        {
            return Err(not_found("OSD", unknown));
        }
        let goal = MoveGoal::Replace { osd, with };
        if self.move_records().any(|job| job.goal == goal) {
            return self.unchanged();
        }
        if osd == with {
            return Err(invalid(format!("{osd} can't replace itself; create a new OSD with `ashlar osd create`")));
        }
        if !self.is_up(with) {
            return Err(wrong_state(format!("{with} is down; start its daemon first")));
        }
        if !self.stand_together(osd, with) {
            return Err(invalid(format!(
                "{with} differs from {osd} in host, rack, zone or class, so it can't take the same copies; `ashlar osd drain {}` spreads them over all OSDs",
                osd.0
            )));
        }
        let (old, new) = (self.place(osd), self.place(with));
        self.end_jobs_like(MoveGoal::Reweight(with));
        self.begin_move_job(goal, vec![Setting::of(osd, &old), Setting::of(with, &new)]);
        let weight = [new.weight, old.weight].into_iter().find(|weight| *weight > 0).unwrap_or(OsdPlace::WEIGHT);
        self.set_place(with, OsdPlace { weight, out: None, ..new });
        self.set_place(osd, OsdPlace { out: Some(Out::Asked), ..old });
        self.done()
    }

    /// Whether every rule that lets one have a copy lets the other have it instead.
    fn stand_together(&self, a: OsdId, b: OsdId) -> bool {
        let stands = |osd: OsdId| {
            let OsdPlace { rack, zone, .. } = self.place(osd);
            (&self.placement.osds[&osd].value.info.host, rack, zone)
        };
        // A new OSD gets a class by itself, and that excludes it from no pool of an OSD without one.
        let may_gain_class = self.class_of(a).is_none() && self.hardware_of(b).is_some();
        stands(a) == stands(b) && (may_gain_class || self.class_of(a) == self.class_of(b))
    }

    /// Whether it moves data between OSDs, rather than working on a volume.
    pub fn is_move_job(&self, job: JobId) -> bool {
        self.placement.recovery.jobs.contains_key(&job)
    }

    pub(in crate::state) fn move_job_set(&mut self, job: JobId, rate: Option<u64>, paused: bool) -> Outcome {
        if rate.is_some() {
            return Err(invalid(format!("cannot set a rate for {job}: OSDs throttle it based on client latency")));
        }
        self.placement.recovery.jobs.get_mut(&job).ok_or_else(|| not_found("job", job))?.paused = paused;
        // So that the leader plans again.
        self.touch_view();
        self.done()
    }

    pub(in crate::state) fn move_job_cancel(&mut self, job: JobId) -> Outcome {
        let record = self.placement.recovery.jobs.get(&job).ok_or_else(|| not_found("job", job))?.clone();
        for setting in record.before {
            match setting {
                Setting::Osd { osd, .. } if self.is_removed(osd) => {}
                Setting::Osd { osd, weight, is_out } => {
                    self.set_place(osd, OsdPlace { weight, out: is_out.then_some(Out::Asked), ..self.place(osd) });
                }
                Setting::Pool(PoolInfo { id, replicas, min_size, .. }) => {
                    // The pool may have been renamed since.
                    let name = self.placement.pools[&id].value.info.name.clone();
                    // A `min_size` that follows the replicas goes back with them, and must not become fixed.
                    let follows =
                        self.has_automatic_redundancy() && self.placement.pools[&id].value.fixed_min_size.is_none();
                    let fixed = (!follows).then_some(min_size);
                    self.pool_set_copies(&name, Some(replicas), fixed, None).map_err(|refusal| {
                        wrong_state(format!(
                            "pool {name} can't go back to {replicas} copies with a min-size of {min_size} in one \
                             step ({refusal}); change one setting at a time with `ashlar pool set`"
                        ))
                    })?;
                }
            }
        }
        self.end_jobs_like(record.goal);
        self.done()
    }

    pub(in crate::state) fn move_jobs_done(&mut self, jobs: &[JobId]) -> Outcome {
        self.placement.recovery.jobs.retain(|id, _| !jobs.contains(id));
        self.unchanged()
    }

    fn move_records(&self) -> impl Iterator<Item = &MoveRecord> {
        self.placement.recovery.jobs.values()
    }

    pub(super) fn on_move_begun(&mut self, next: &PgMove) {
        let mut jobs = std::mem::take(&mut self.placement.recovery.jobs);
        for job in jobs.values_mut() {
            job.moving.remove(&next.pg);
            if serves(next, job.goal) {
                job.begun += 1;
                job.moving.retain(|pg| self.is_turning_over(&self.placement.pgs[pg].value));
                job.moving.insert(next.pg);
            }
        }
        self.placement.recovery.jobs = jobs;
    }

    fn under_way(&self, job: &MoveRecord) -> u64 {
        job.moving.iter().filter(|pg| self.is_turning_over(&self.placement.pgs[pg].value)).count() as u64
    }

    /// Copies that have still to begin moving; `None` where only the planner can tell.
    fn not_begun(&self, job: &MoveRecord) -> Option<u64> {
        let count = match job.goal {
            MoveGoal::Drain(osd) | MoveGoal::Replace { osd, .. } => {
                let is_under_way = |config: &PgConfig| job.moving.contains(&config.pg) && self.is_turning_over(config);
                self.placement.pgs.of_member(osd).filter(|config| !is_under_way(config)).count()
            }
            MoveGoal::Replicas(pool) => {
                let wanted = usize::from(self.placement.pools[&pool].value.info.replicas);
                let off = |config: &PgConfig| (config.members.len() - self.leaving(config.pg).len()).abs_diff(wanted);
                self.placement.pgs.of_pool(pool).map(off).sum()
            }
            MoveGoal::Reweight(_) => return None,
        };
        Some(count as u64)
    }

    pub(in crate::state) fn move_jobs(&self) -> Vec<MoveJob> {
        let planned = LazyCell::new(|| match self.move_plan(&[]) {
            Ok(ControlReply::MovePlan(plan)) => plan.moves,
            _ => unreachable!("only suppositions are refused"),
        });
        let describe = |(id, job): (&JobId, &MoveRecord)| {
            let by_plan = || planned.iter().filter(|next| serves(next, job.goal)).count() as u64;
            let under_way = self.under_way(job);
            let (done, left) = (job.begun - under_way, under_way + self.not_begun(job).unwrap_or_else(by_plan));
            MoveJob { id: *id, goal: job.goal, paused: job.paused, done, left, seconds_left: None }
        };
        self.placement.recovery.jobs.iter().map(describe).collect()
    }

    /// Jobs that have begun and are not paused, with the copies that each has moved.
    pub(crate) fn running_move_jobs(&self) -> impl Iterator<Item = (JobId, u64)> + '_ {
        let running = self.placement.recovery.jobs.iter().filter(|(_, job)| job.begun > 0 && !job.paused);
        running.map(|(id, job)| (*id, job.begun - self.under_way(job)))
    }

    /// `is_balanced`: the planner has looked for moves for balance, and found none.
    pub(crate) fn finished_move_jobs(&self, is_balanced: bool) -> Vec<JobId> {
        let is_at_rest = LazyCell::new(|| {
            let is_held = self.placement.places.is_paused || self.move_records().any(|job| job.paused);
            is_balanced && !is_held && !self.placement.pgs.values().any(|pg| self.is_turning_over(&pg.value))
        });
        let is_finished = |job: &MoveRecord| match self.not_begun(job) {
            Some(left) => left + self.under_way(job) == 0,
            None => job.goal.osd().is_some_and(|osd| self.is_up(osd)) && *is_at_rest,
        };
        self.placement.recovery.jobs.iter().filter(|(_, job)| is_finished(job)).map(|(id, _)| *id).collect()
    }

    /// What jobs ask of the next plan. `full`: OSDs that have no room for more.
    pub(super) fn steering(&self, full: &BTreeSet<OsdId>, arriving_max: u32) -> Steering {
        let mut steering = Steering::default();
        for job in self.move_records().filter(|job| job.paused) {
            let its: Vec<&PgConfig> = match job.goal {
                MoveGoal::Replicas(pool) => self.placement.pgs.of_pool(pool).collect(),
                goal => goal.osd().into_iter().flat_map(|osd| self.placement.pgs.of_member(osd)).collect(),
            };
            // M2
            let whole = its.into_iter().filter(|config| config.joining().next().is_none());
            steering.held.extend(whole.map(|config| config.pg));
            if matches!(job.goal, MoveGoal::Reweight(_)) {
                // It may be due to get copies, of any PG.
                steering.holds_balance = true;
            }
        }
        for job in self.move_records() {
            // While the new OSD can take nothing, the old one is drained like any other.
            if let MoveGoal::Replace { osd, with } = job.goal
                && self.is_up(with)
                && self.is_to_hold(with)
                && !full.contains(&with)
                && self.stand_together(osd, with)
            {
                self.steer_replacement(osd, with, arriving_max, &mut steering);
            }
        }
        steering
    }

    fn steer_replacement(&self, osd: OsdId, with: OsdId, arriving_max: u32, steering: &mut Steering) {
        let drives = self.drives();
        // A copy that would newly share a drive or a cache with another one is left to the planner.
        let is_apart = |c: &PgConfig| {
            [Drives::disk_group, Drives::cache_group].iter().all(|group| {
                let shares = |other: &OsdId| group(&drives, *other) == group(&drives, with);
                shares(&osd) || !c.members.iter().any(shares)
            })
        };
        let is_due = |c: &&PgConfig| !c.is_member(with) && is_apart(c) && !self.leaving(c.pg).contains(&osd);
        let mut due: Vec<&PgConfig> = self.placement.pgs.of_member(osd).filter(is_due).collect();
        due.sort_by_key(|config| config.in_sync.len());
        let arriving = self.placement.pgs.roles(with).joining;
        let is_free = |c: &&&PgConfig| {
            c.primary.is_some()
                && !self.waits_for_shards(c)
                && !self.is_turning_over(c)
                && !steering.held.contains(&c.pg)
        };
        let next = due.iter().filter(is_free).take(arriving_max.saturating_sub(arriving) as usize);
        steering.moves.extend(next.map(|c| PgMove {
            pg: c.pg,
            from: Some(osd),
            to: Some(with),
            reason: MoveReason::Out,
        }));
        // M2: a PG that has lost another copy is the planner's too, unless it moves now.
        let has_the_rest = |c: &&&PgConfig| c.joining().all(|member| member == osd);
        steering.held.extend(due.iter().filter(has_the_rest).map(|config| config.pg));
        steering.held.extend(steering.moves.iter().map(|next| next.pg));
        // The new OSD looks empty, and would be filled from all others.
        steering.holds_balance |= !due.is_empty();
    }
}

#[derive(Debug, Default)]
pub(in crate::state) struct Steering {
    /// PGs that the planner leaves alone.
    pub held: BTreeSet<PgId>,
    pub holds_balance: bool,
    /// To be begun beside the planner's.
    pub moves: Vec<PgMove>,
}
