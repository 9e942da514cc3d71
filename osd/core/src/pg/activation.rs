//! R4: before a primary serves an epoch, every in-sync member has promised it and reported, and what was undecided is decided
//! and durable at all of them.
//!
//! A1: a write committed at any in-sync member is kept.
//! A2: an undecided one is kept if every in-sync member has its record and one has its data good.
//! A3: below `min_size` what is kept stays undecided (R12).
//! A4: a member that lost something durable never vetoes: it is taken out of `in_sync` first, unless it is the last.
//!
//! A5: in an erasure-coded PG "one" in A2 is `k`, and "the last" in A4 are the last `k` (EC4). Only a member that can tell leads them. A3 does not
//!     apply: no joining member could be given an undecided write (EC5).
//!
//! A6: below `min_size` the layers that a pending barrier retires go with the decisions, and a merge out of one is committed: it was, or the
//!     layer would not be retired. An earlier primary may have dropped them at the members that have to join now, which take nothing of them
//!     any more; and the barrier itself waits for undecided writes, which wait for those members.
//!
//! The floor plays no part in A2: a write that every in-sync member holds may have been acknowledged, to whomever
//! (docs/decisions/020-floor-does-not-veto.md).

use super::primary::Primary;
use super::torn::Torn;
use super::{Pending, Pg, Role, outdated, promised};
use crate::bug::Bug;
use crate::env::Env;
use crate::progress::Work;
use crate::store::api::StoreOp;
use ashlar_types::control::PgChange;
use ashlar_types::view::Fences;
use ashlar_types::{ChunkId, Duration, Epoch, IdSet, LayerId, OsdId, Tick, Version};
use ashlar_wire::{
    BriefPromise, Decide, Decision, Message, Outcome, Promise, PromiseReply, Report, ReportedChunk, WriteMeta,
};
use std::collections::{BTreeMap, BTreeSet};

/// How long a member that the metadata service takes for up may leave a promise or a decision unanswered before its removal is asked for.
/// Longer than a withheld promise (R5) and the detection of a dead process together.
const ACTIVATION_TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Debug)]
enum Stage {
    /// This OSD's own promise, withheld or being written.
    OwnPromise { submitted: bool },
    Promises {
        undecided: Vec<ChunkId>,
        reports: BTreeMap<OsdId, Report>,
        /// The buckets of floors in which a member may differ from this primary.
        differing: BTreeSet<u8>,
    },
    Decisions {
        decide: Decide,
        torn: Torn,
        missing: BTreeSet<OsdId>,
        /// Requested instead of serving, once all members have stored the decisions.
        next: Option<PgChange>,
    },
    /// Waits for a configuration without a damaged member, or with another primary.
    Stuck { change: PgChange },
    /// R16: this member is outdated and cannot leave `in_sync`, so an operator has to decide.
    Blocked { by: OsdId },
}

#[derive(Debug)]
pub(super) struct Activation {
    epoch: Epoch,
    since: Tick,
    wake_at: Tick,
    stage: Stage,
}

impl Activation {
    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }
}

impl Pg {
    /// Serves nothing until a configuration comes in which `member` is not in sync.
    pub(super) fn await_removal(&mut self, member: OsdId, env: &mut Env) {
        self.leave_role(env);
        let stage = match self.config.in_sync.len() > self.in_sync_min() {
            true => Stage::Stuck { change: PgChange::Remove(member) },
            false => Stage::Blocked { by: member },
        };
        let activation = Activation { epoch: self.config.epoch, since: env.now, wake_at: Tick(0), stage };
        self.role = Role::Activating(Box::new(activation));
        self.drive_activation(env);
    }

    pub(crate) fn blocked_by(&self) -> Option<OsdId> {
        let Role::Activating(activation) = &self.role else { return None };
        let Stage::Blocked { by } = activation.stage else { return None };
        Some(by)
    }

    pub(super) fn begin_activation(&mut self, env: &mut Env) {
        let epoch = self.config.epoch;
        let stage = Stage::OwnPromise { submitted: false };
        self.role = Role::Activating(Box::new(Activation { epoch, since: env.now, wake_at: Tick(0), stage }));
        self.joining = None;
        if self.remove_next_outdated(env) {
            return;
        }
        for member in self.others_in_sync(env) {
            env.want_link(self.id, member);
        }
        self.drive_activation(env);
    }

    pub(super) fn others_in_sync(&self, env: &Env) -> Vec<OsdId> {
        let me = env.me();
        self.config.in_sync.iter().copied().filter(|m| *m != me).collect()
    }

    /// Goes on where an activation waits for time or for others.
    pub(super) fn drive_activation(&mut self, env: &mut Env) {
        let is_among_last = self.scheme.is_some() && self.config.in_sync.len() <= self.in_sync_min();
        let Role::Activating(activation) = &mut self.role else { return };
        let epoch = activation.epoch;
        match &mut activation.stage {
            Stage::OwnPromise { submitted: true } | Stage::Blocked { .. } => {}
            Stage::OwnPromise { submitted } => {
                let promise = Promise { config: self.config.clone(), undecided: vec![] };
                *submitted = true;
                if epoch > promised(env, self.id) && self.withhold_own(promise, env) {
                    if let Role::Activating(activation) = &mut self.role {
                        activation.stage = Stage::OwnPromise { submitted: false };
                    }
                    return;
                }
                env.credit.begin_epoch(self.id, epoch);
                env.store(self.id, StoreOp::Promise { pg: self.id, epoch }, Pending::OwnPromise { epoch });
            }
            Stage::Promises { reports, .. } => {
                let missing: Vec<_> =
                    self.config.in_sync.iter().copied().filter(|m| !reports.contains_key(m)).collect();
                self.check_activation_timeouts(missing, env);
            }
            Stage::Decisions { missing, .. } => {
                let missing = missing.iter().copied().collect();
                self.check_activation_timeouts(missing, env);
            }
            // A5: all of them may be damaged, and would use up the epochs by handing over at once.
            Stage::Stuck { change: PgChange::Resign }
                if is_among_last && env.now < activation.since + ACTIVATION_TIMEOUT =>
            {
                env.wake(self.id, activation.since + ACTIVATION_TIMEOUT);
            }
            Stage::Stuck { change } => {
                let change = *change;
                env.request_change(self.id, epoch, change);
            }
        }
    }

    /// R2: only the metadata service takes out a member that does not answer.
    fn check_activation_timeouts(&mut self, missing: Vec<OsdId>, env: &mut Env) {
        let Role::Activating(activation) = &self.role else { return };
        let (since, epoch, me) = (activation.since, activation.epoch, env.me());
        let missing: Vec<OsdId> = missing.into_iter().filter(|m| *m != me).collect();
        for member in &missing {
            env.want_link(self.id, *member);
        }
        let deadline =
            |m: &OsdId| env.progress.deadline(self.id, Work::StoringForClients, *m, since, ACTIVATION_TIMEOUT);
        let late: Vec<OsdId> =
            missing.into_iter().filter(|member| deadline(member) + env.view.timeout_slack() <= env.now).collect();
        if let Some(change) = self.change_for_unresponsive(&late, env) {
            env.request_change(self.id, epoch, change);
            return;
        }
        if let Role::Activating(activation) = &mut self.role
            && activation.wake_at <= env.now
        {
            activation.wake_at = (since + ACTIVATION_TIMEOUT).max(env.now + Duration::from_millis(100));
            env.wake(self.id, activation.wake_at);
        }
    }

    pub(super) fn on_own_promise(&mut self, epoch: Epoch, env: &mut Env) {
        let mine = self.report(&[], &[], env);
        let others = self.others_in_sync(env);
        let Role::Activating(activation) = &mut self.role else { return };
        if activation.epoch != epoch || !matches!(activation.stage, Stage::OwnPromise { .. }) {
            return;
        }
        if mine.damaged && !others.is_empty() {
            activation.stage = Stage::Stuck { change: PgChange::Resign };
            self.drive_activation(env);
            return;
        }
        let undecided: Vec<_> = mine.chunks.iter().map(|c| c.chunk).collect();
        let reports = BTreeMap::from([(env.me(), mine)]);
        activation.stage = Stage::Promises { undecided, reports, differing: BTreeSet::new() };
        activation.since = env.now;
        for member in others {
            self.resend_activation(member, env);
        }
        env.wake_in(self.id, ACTIVATION_TIMEOUT);
        self.decide_if_all_reported(env);
    }

    /// Sends a member what it has not answered.
    pub(super) fn resend_activation(&mut self, member: OsdId, env: &mut Env) {
        let Role::Activating(activation) = &self.role else { return };
        if !self.config.is_in_sync(member) || member == env.me() {
            return;
        }
        match &activation.stage {
            Stage::Promises { undecided, reports, .. } if !reports.contains_key(&member) => {
                let promise = Promise { config: self.config.clone(), undecided: undecided.clone() };
                let digests = env.store.floor_digests(self.id);
                let message = match digests.is_empty() {
                    true => Message::Promise(promise),
                    false => Message::BriefPromise(BriefPromise { promise, digests }),
                };
                env.send(self.id, member, message);
            }
            Stage::Decisions { decide, torn, missing, .. } if missing.contains(&member) => {
                env.send(self.id, member, Message::Decide(torn.decisions_for(member, decide)));
            }
            _ => {}
        }
    }

    /// `buckets`: those whose floors the reply reports.
    pub(crate) fn on_promise_reply(
        &mut self,
        from: OsdId,
        reply: PromiseReply,
        buckets: impl IntoIterator<Item = u8>,
        env: &mut Env,
    ) {
        let why = self.why_dropped(reply.epoch);
        let Role::Activating(activation) = &mut self.role else { return env.dropped.count(why) };
        if activation.epoch != reply.epoch || !self.config.is_in_sync(from) {
            return env.dropped.count(why);
        }
        let Stage::Promises { reports, differing, .. } = &mut activation.stage else { return env.dropped.count(why) };
        match (reply.outcome, reply.report) {
            (Outcome::Ok, Some(report)) => {
                reports.insert(from, report);
                differing.extend(buckets);
                self.decide_if_all_reported(env);
            }
            // It waits for a lease to run out, which is no reason to time it out.
            (Outcome::NotYet, _) => activation.since = env.now,
            // A higher epoch exists; the view will tell.
            _ => {}
        }
    }

    fn decide_if_all_reported(&mut self, env: &mut Env) {
        let (me, in_sync_min) = (env.me(), self.in_sync_min());
        let can_spare_one = self.config.in_sync.len() > in_sync_min;
        let Role::Activating(activation) = &mut self.role else { return };
        let Stage::Promises { reports, differing, .. } = &mut activation.stage else { return };
        let differing: Vec<u8> = differing.iter().copied().collect();
        if Bug::SkipReconcile.is_planted() {
            reports.retain(|member, _| *member == me);
        } else if reports.len() < self.config.in_sync.len() {
            return;
        }
        if !can_spare_one {
            reports.retain(|member, report| *member == me || !report.damaged);
        }
        if !Bug::DamagedTailVetoes.is_planted()
            && let Some((member, _)) = reports.iter().find(|(m, r)| **m != me && r.damaged)
        {
            activation.stage = Stage::Stuck { change: PgChange::Remove(*member) };
            self.drive_activation(env);
            return;
        }
        let mut reports = std::mem::take(reports);
        if !self.compare_reports(&reports, env) {
            return;
        }
        outdated::drop_decided(&mut reports);
        let Role::Activating(activation) = &mut self.role else { unreachable!("the activation goes on") };
        let is_enough = self.config.in_sync.len() >= usize::from(self.config.min_size)
            || self.scheme.is_some()
            || Bug::MinSizeAtAdmissionOnly.is_planted();
        let merged = env.store.prepared(self.id).filter_map(|prepared| prepared.write.merged_chunk());
        let listed = reports.values().flat_map(|report| &report.chunks).map(|copy| copy.chunk);
        let is_retired = |layer: &_| env.store.pg(self.id).is_some_and(|state| state.fences.retired.contains(*layer));
        let retired: Vec<_> = listed.chain(merged).map(|chunk| chunk.layer).filter(is_retired).collect();
        if let Some(mine) = reports.get_mut(&me) {
            // Reports leave out the ranges on which the members agree, but the decisions depend on these layers.
            retired.into_iter().for_each(|layer| mine.fences.retired.insert(layer, layer));
            if !is_enough {
                // A6. This epoch's view has every barrier that an earlier primary knew, unless it is passed.
                let pending = env.view.barriers.iter().filter(|barrier| barrier.pgs.contains(&self.id));
                pending.for_each(|barrier| mine.fences.retired.extend(&barrier.retire));
            }
        }
        let own_committed = |chunk| env.store.versions(self.id, chunk).committed;
        let verdict = reconcile(me, &reports, is_enough, in_sync_min.min(reports.len()), own_committed);
        let mut decisions = match verdict {
            Ok(decisions) => decisions,
            Err(lost) => {
                // It lacks what it had acknowledged, and did not notice: as good as damaged (A4).
                env.warn(format!("{lost} lacks a committed write of {}: taking it out of in_sync", self.id));
                let change = if lost == me { PgChange::Resign } else { PgChange::Remove(lost) };
                activation.stage = Stage::Stuck { change };
                self.drive_activation(env);
                return;
            }
        };
        let mut fences = env.store.fences_in(self.id, &differing);
        reports.values().for_each(|report| fences.raise(&report.fences));
        commit_finished_merges(&mut decisions, env.store.prepared(self.id).map(|p| &p.write), &fences.retired);
        let torn = Torn::find(&reports, &decisions);
        let arrival = |chunk, version| env.store.arrival(self.id, chunk, version);
        let leaving = if in_sync_min > 1 { torn.earliest_member(arrival) } else { torn.removable_replica() };
        let next = match leaving.filter(|_| can_spare_one) {
            Some(member) => {
                torn.stop_before_damage(&mut decisions);
                // A6: layers are retired only together with the commits of their merges.
                fences = Fences::default();
                Some(PgChange::Remove(member))
            }
            // A reply names only the epoch, so a second round needs an epoch of its own.
            None => torn.defers_commits().then_some(PgChange::NextEpoch),
        };
        let decide = Decide { pg: self.id, epoch: self.config.epoch, decisions, fences };
        let missing: BTreeSet<OsdId> = if Bug::SkipReconcile.is_planted() {
            BTreeSet::from([me])
        } else {
            self.config.in_sync.iter().copied().collect()
        };
        let own = torn.decisions_for(me, &decide);
        activation.stage = Stage::Decisions { decide, torn, missing, next };
        activation.since = env.now;
        let epoch = activation.epoch;
        for member in self.others_in_sync(env) {
            self.resend_activation(member, env);
        }
        self.apply_decisions(&own, Pending::OwnDecision { epoch }, env);
    }

    pub(crate) fn on_decided(&mut self, from: OsdId, epoch: Epoch, outcome: Outcome, env: &mut Env) {
        let why = self.why_dropped(epoch);
        let Role::Activating(activation) = &mut self.role else { return env.dropped.count(why) };
        if activation.epoch != epoch || outcome != Outcome::Ok {
            return env.dropped.count(why);
        }
        let Stage::Decisions { missing, next, .. } = &mut activation.stage else { return env.dropped.count(why) };
        missing.remove(&from);
        if !missing.is_empty() {
            return;
        }
        if let Some(change) = *next {
            activation.stage = Stage::Stuck { change };
            return self.drive_activation(env);
        }
        if self.config.in_sync.len() == 1 {
            // The last one's word stands (R4).
            self.in_doubt = false;
        }
        let mut primary = Box::new(Primary::new(epoch));
        primary.floors.map_leases.on_activated(env.now);
        self.role = Role::Active(primary);
        self.begin_primary(env);
    }
}

/// A1 to A3. `Err` names a member that lacks what another has committed.
fn reconcile(
    me: OsdId,
    reports: &BTreeMap<OsdId, Report>,
    is_enough: bool,
    good_min: usize,
    own_committed: impl Fn(ChunkId) -> Version,
) -> Result<Vec<Decision>, OsdId> {
    // Who has heard that a layer is retired has dropped its chunks; who has not will, with the decisions.
    let mut retired: IdSet<LayerId> = IdSet::default();
    reports.values().for_each(|r| retired.extend(&r.fences.retired));
    let listed = reports.values().flat_map(|r| r.chunks.iter().map(|c| c.chunk));
    let chunks: BTreeSet<ChunkId> = listed.filter(|c| !retired.contains(c.layer)).collect();
    let mut decisions = Vec::with_capacity(chunks.len());
    for chunk in chunks {
        let views: Vec<(OsdId, &ReportedChunk)> =
            reports.iter().filter_map(|(m, r)| r.chunks.iter().find(|c| c.chunk == chunk).map(|c| (*m, c))).collect();
        let committed = views.iter().map(|(_, c)| c.committed).chain([own_committed(chunk)]).max().unwrap_or_default();
        // A member that does not list the chunk has nothing undecided of it, and this primary neither (it would have asked).
        let has = |view: &ReportedChunk, version: Version| {
            version <= view.committed || view.undecided.iter().any(|w| w.version == version)
        };
        if let Some((lacking, _)) = views.iter().find(|(_, view)| !has(view, committed)) {
            return Err(*lacking);
        }
        let everyone_listed = views.len() == reports.len();
        let mut keep = committed;
        if everyone_listed {
            while let Some(next) = next_kept(&views, keep, good_min) {
                keep = next;
            }
        } else if !views.iter().any(|(m, _)| *m == me) && own_committed(chunk) < committed {
            return Err(me);
        }
        let rolled_back: BTreeSet<Version> =
            views.iter().flat_map(|(_, c)| c.undecided.iter().map(|w| w.version)).filter(|v| *v > keep).collect();
        decisions.push(Decision {
            chunk,
            keep,
            commit: if is_enough { keep } else { committed },
            rolled_back: rolled_back.into_iter().collect(),
        });
    }
    Ok(decisions)
}

/// A2: the write after `keep` that every member has, with good data at `good_min` of them.
fn next_kept(views: &[(OsdId, &ReportedChunk)], keep: Version, good_min: usize) -> Option<Version> {
    let candidates: BTreeSet<Version> = views
        .iter()
        .flat_map(|(_, c)| c.undecided.iter().filter(|w| w.prev == keep && w.version > keep).map(|w| w.version))
        .collect();
    candidates.into_iter().find(|version| {
        let copies: Vec<_> = views.iter().map(|(_, c)| c.undecided.iter().find(|w| w.version == *version)).collect();
        copies.iter().all(Option::is_some) && copies.iter().flatten().filter(|w| w.data_good).count() >= good_min
    })
}

/// A6
fn commit_finished_merges<'a>(
    decisions: &mut [Decision],
    undecided: impl Iterator<Item = &'a WriteMeta>,
    retired: &IdSet<LayerId>,
) {
    for merge in undecided.filter(|write| write.merged_chunk().is_some_and(|below| retired.contains(below.layer))) {
        if let Some(decision) = decisions.iter_mut().find(|d| d.chunk == merge.chunk && merge.version <= d.keep) {
            decision.commit = decision.commit.max(merge.version);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{ChunkIndex, Seq};
    use ashlar_wire::ReportedWrite;

    fn v(seq: u32) -> Version {
        Version::new(Epoch(1), Seq(seq))
    }

    fn chunk() -> ChunkId {
        ChunkId { layer: LayerId(1), index: ChunkIndex(0) }
    }

    fn report(committed: u32, undecided: &[(u32, bool)]) -> Report {
        let at = |seq| if seq == 0 { Version::NONE } else { v(seq) };
        let undecided = undecided
            .iter()
            .map(|(seq, data_good)| ReportedWrite { version: v(*seq), prev: at(*seq - 1), data_good: *data_good })
            .collect();
        Report {
            chunks: vec![ReportedChunk { chunk: chunk(), committed: at(committed), undecided }],
            ..Report::default()
        }
    }

    fn decide(reports: Vec<Report>, is_enough: bool) -> Result<Vec<Decision>, OsdId> {
        let own = reports[0].chunks.first().map_or(Version::NONE, |c| c.committed);
        let reports = reports.into_iter().enumerate().map(|(i, r)| (OsdId(i as u32 + 1), r)).collect();
        reconcile(OsdId(1), &reports, is_enough, 1, |_| own)
    }

    #[test]
    fn a_write_that_all_have_is_kept_and_one_that_somebody_lacks_is_rolled_back() {
        let both = decide(vec![report(1, &[(2, true), (3, true)]), report(1, &[(2, true)])], true)
            .expect("nobody lost anything");
        assert_eq!((both[0].keep, both[0].commit, &both[0].rolled_back[..]), (v(2), v(2), &[v(3)][..]));
    }

    #[test]
    fn a_write_committed_anywhere_is_kept() {
        let decisions = decide(vec![report(1, &[(2, true)]), report(2, &[])], true).expect("nobody lost anything");
        assert_eq!((decisions[0].keep, decisions[0].commit), (v(2), v(2)));
    }

    #[test]
    fn a_write_without_good_data_anywhere_is_rolled_back() {
        let decisions =
            decide(vec![report(1, &[(2, false)]), report(1, &[(2, false)])], true).expect("nobody lost anything");
        assert_eq!((decisions[0].keep, &decisions[0].rolled_back[..]), (v(1), &[v(2)][..]));
        let decisions =
            decide(vec![report(1, &[(2, false)]), report(1, &[(2, true)])], true).expect("nobody lost anything");
        assert_eq!(decisions[0].keep, v(2));
    }

    #[test]
    fn below_min_size_what_is_kept_stays_undecided() {
        let decisions = decide(vec![report(1, &[(2, true)])], false).expect("nobody lost anything");
        assert_eq!((decisions[0].keep, decisions[0].commit), (v(2), v(1)));
    }

    #[test]
    fn a_member_without_a_committed_write_is_named() {
        assert_eq!(decide(vec![report(2, &[]), report(1, &[])], true), Err(OsdId(2)));
    }

    #[test]
    fn a_write_that_the_primary_never_had_is_rolled_back() {
        let empty = Report::default();
        let decisions = decide(vec![empty, report(0, &[(1, true)])], true).expect("nobody lost anything");
        assert_eq!((decisions[0].keep, &decisions[0].rolled_back[..]), (Version::NONE, &[v(1)][..]));
    }
}
