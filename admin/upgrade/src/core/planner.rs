//! Decides what an upgrade restarts next, and what it waits for.
//!
//! P1: a restart is ordered only for daemons that are up, and only if it is safe or the operator has accepted downtime.
//! P2: only OSDs of one failure domain restart together.
//! P3: a paused upgrade orders nothing, and begins no maintenance.
//! P4: the record lists each host from before its maintenance begins, and only a listed host's maintenance is ended.
//! P5: a completed upgrade leaves neither a step nor a maintenance.
//! P6: no question is asked again at the time of its answer, so that asking comes to an end.

use super::cluster::{Cluster, Daemon, Kind};
use super::guard::{ANSWER_LIFETIME, Guard, Outage, Verdict, WhatIf};
use super::waits;
use crate::{Upgrade, UpgradeState, UpgradeStep, UpgradeWait};
use ashlar_types::MdsId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{self, Break, Continue};

/// A maintenance is not extended while its OSDs are down, so the data of a host that never returns is rebuilt.
pub const MAINTENANCE_SECONDS: u64 = 15 * 60;
/// Longer than the leader takes to miss a daemon, so that a process that has ended or crashes at once is not taken for up.
const SETTLE_SECONDS: u64 = 6;
/// No data depends on a gateway or an API instance, and there can be a thousand gateways.
const FRONT_END_SETTLE_SECONDS: u64 = 2;
/// An order that has had no effect is repeated, less often as time passes, because each is an entry in the audit trail.
const REPEAT_SECONDS: (u64, u64) = (15, 120);
const CATCH_UP_REPORT_SECONDS: u64 = 10;
/// How long the end waits for daemons that are down and last ran another version.
const STRAGGLER_SECONDS: u64 = 120;
const HOSTS_PER_STEP_MAX: usize = 32;

#[derive(Debug)]
pub enum Plan {
    Decided(Box<Decision>),
    /// Pass the answer to [`Planner::on_answer`], and call [`Planner::decide`] again with the same arguments.
    Ask(WhatIf),
}

/// Actions are carried out in order, and only after the record has been stored.
#[derive(Debug)]
pub struct Decision {
    pub next: Upgrade,
    pub actions: Vec<Action>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    EnterMaintenance(String),
    ExitMaintenance(String),
    Lead(MdsId),
}

/// A coordinator's memory. Losing it only makes the upgrade wait and check again. Its times are seconds on the
/// coordinator's monotonic clock.
#[derive(Debug, Default)]
pub struct Planner {
    answers: BTreeMap<WhatIf, (u64, Outage)>,
    /// Since when nothing has been restarting or catching up.
    calm_since: Option<u64>,
    /// When the present step was first and last ordered.
    ordered: Option<(u64, u64)>,
    /// When a catch-up was last reported, and the fewest PGs that were behind in it.
    catch_up: Option<(u64, usize)>,
    maintenance_refusal: Option<String>,
}

/// One decision in the making.
struct Turn<'a> {
    upgrade: &'a Upgrade,
    cluster: &'a Cluster,
    clock: u64,
    next: Upgrade,
    /// The hosts that are to be in maintenance.
    maintenance: BTreeSet<String>,
    /// Whether those that are not may enter it.
    may_enter: bool,
    actions: Vec<Action>,
}

impl Planner {
    pub fn decide(&mut self, upgrade: &Upgrade, cluster: &Cluster, clock: u64) -> Plan {
        if cluster.has_new_leader || upgrade.state.is_over() {
            self.on_gap();
            return Plan::Decided(Box::new(Decision { next: upgrade.clone(), actions: Vec::new() }));
        }
        self.answers.retain(|_, (at, _)| *at + ANSWER_LIFETIME >= clock);
        let (next, maintenance, actions) = (upgrade.clone(), BTreeSet::new(), Vec::new());
        let mut turn = Turn { upgrade, cluster, clock, next, maintenance, may_enter: false, actions };
        let waiting = match &upgrade.step {
            _ if upgrade.state == UpgradeState::Paused => {
                self.on_gap();
                turn.maintenance = turn.members().filter(|it| !it.is_up).map(|it| it.host.clone()).collect();
                Continue(None)
            }
            Some(_) => self.follow_step(&mut turn),
            None => self.begin_step(&mut turn),
        };
        match waiting {
            Continue(waiting) => turn.next.waiting = waiting,
            Break(question) => {
                assert!(self.answers.get(&question).is_none_or(|(at, _)| *at < clock), "P6");
                return Plan::Ask(question);
            }
        }
        let decision = turn.conclude();
        decision.assert_invariants(upgrade);
        Plan::Decided(Box::new(decision))
    }

    pub fn on_answer(&mut self, question: WhatIf, outage: Outage, clock: u64) {
        self.answers.insert(question, (clock, outage));
    }

    /// Takes the result of an [`Action::EnterMaintenance`].
    pub fn on_maintenance(&mut self, refusal: Option<String>) {
        self.maintenance_refusal = refusal;
    }

    /// Notes that the cluster was not watched for a while, or that another coordinator may have acted.
    pub fn on_gap(&mut self) {
        (self.calm_since, self.catch_up) = (None, None);
    }

    fn follow_step(&mut self, turn: &mut Turn<'_>) -> ControlFlow<WhatIf, Option<UpgradeWait>> {
        let (cluster, version) = (turn.cluster, &turn.upgrade.version);
        let members: Vec<&Daemon> = turn.members().collect();
        let down: Vec<&Daemon> = members.iter().copied().filter(|daemon| !daemon.is_up).collect();
        let pending: Vec<&Daemon> = members.iter().copied().filter(|it| cluster.is_pending(it, version)).collect();
        if down.is_empty() && pending.is_empty() {
            let is_front_end = members.iter().all(|daemon| matches!(daemon.kind, Kind::Api | Kind::Gateway));
            let has_osds = members.iter().any(|daemon| daemon.osd().is_some());
            if let Some(wait) = self.settle(turn, has_osds, is_front_end) {
                return Continue(Some(wait));
            }
            (turn.next.step, turn.next.progress_at) = (None, cluster.now);
            return self.begin_step(turn);
        }
        self.on_gap();
        turn.maintenance.clone_from(&turn.upgrade.maintenance);
        if !down.is_empty() {
            return Continue(Some(waits::comeback(&down)));
        }
        let (first, last) = *self.ordered.get_or_insert((turn.clock, turn.clock));
        let is_withdrawn = turn.upgrade.step.as_ref().is_some_and(|step| step.ordered_at.is_none());
        let is_due =
            is_withdrawn || turn.clock - last >= ((last - first) / 4).clamp(REPEAT_SECONDS.0, REPEAT_SECONDS.1);
        // The check is repeated even if no order is due, since the advice may be to restart the daemons by hand.
        Continue(Some(match self.guard(turn, is_due).check(&members)? {
            Verdict::Wait(wait) => wait,
            verdict if is_due => {
                self.order(turn, &members, &verdict).unwrap_or_else(|| waits::restart(cluster, &pending, version))
            }
            _ => waits::restart(cluster, &pending, version),
        }))
    }

    fn begin_step(&mut self, turn: &mut Turn<'_>) -> ControlFlow<WhatIf, Option<UpgradeWait>> {
        let (cluster, version) = (turn.cluster, &turn.upgrade.version);
        let pending: Vec<&Daemon> = cluster.pending(version).collect();
        turn.next.remaining = pending.len();
        turn.next.total = turn.next.total.max(pending.len());
        // Hosts that may need the operator come last in their stage.
        let first = pending.iter().min_by_key(|it| (stage(it), !cluster.has_agent(&it.host), &it.host));
        let is_front_end = first.is_none_or(|first| matches!(first.kind, Kind::Api | Kind::Gateway));
        if let Some(wait) = self.settle(turn, first.is_some_and(|first| first.osd().is_some()), is_front_end) {
            return Continue(Some(wait));
        }
        let Some(first) = first else { return Continue(turn.complete()) };

        let batches = batches(first, &pending);
        let mut verdicts = Vec::new();
        for batch in &batches {
            verdicts.push(self.guard(turn, false).check(batch)?);
            if matches!(verdicts.last(), Some(Verdict::Safe)) {
                break;
            }
        }
        // Without a safe batch, one OSD at a time interrupts the least data.
        let batch = &batches[verdicts.len() - 1];
        let verdict = match verdicts.pop() {
            Some(Verdict::Wait(wait)) => Verdict::Wait(wait),
            _ => self.guard(turn, true).check(batch)?,
        };
        if let Verdict::Wait(wait) = verdict {
            return Continue(Some(wait));
        }
        if !turn.upgrade.has_moved_lead
            && let Some(node) = successor(cluster, first, version)
        {
            turn.next.has_moved_lead = true;
            turn.actions.push(Action::Lead(node));
            return Continue(Some(waits::new_leader(first)));
        }
        assert!(batch.len() == 1 || batch.iter().all(|daemon| is_in_domain_of(first, daemon)), "P2");
        self.ordered = None;
        Continue(Some(self.order(turn, batch, &verdict).unwrap_or_else(|| waits::restart(cluster, batch, version))))
    }

    fn guard<'a>(&'a self, turn: &Turn<'a>, is_for_order: bool) -> Guard<'a> {
        let since = if is_for_order { turn.clock } else { 0 };
        Guard { upgrade: turn.upgrade, cluster: turn.cluster, answers: &self.answers, since }
    }

    /// Returns a wait until the cluster has been calm for long enough.
    fn settle(&mut self, turn: &mut Turn<'_>, awaits_osds: bool, is_front_end: bool) -> Option<UpgradeWait> {
        let behind = turn.cluster.pgs_behind;
        if awaits_osds && behind > 0 {
            self.calm_since = None;
            let fewest = match self.catch_up {
                Some((at, _)) if turn.clock < at + CATCH_UP_REPORT_SECONDS && turn.upgrade.waiting.is_some() => {
                    return turn.upgrade.waiting.clone();
                }
                Some((_, fewest)) => fewest,
                None => behind,
            };
            if behind < fewest {
                turn.next.progress_at = turn.cluster.now;
            }
            self.catch_up = Some((turn.clock, fewest.min(behind)));
            return Some(waits::catch_up(turn.cluster));
        }
        self.catch_up = None;
        let needed = if is_front_end { FRONT_END_SETTLE_SECONDS } else { SETTLE_SECONDS };
        (turn.clock < *self.calm_since.get_or_insert(turn.clock) + needed).then(waits::calm)
    }

    /// Orders the restart, unless it returns a wait for a maintenance.
    fn order(&mut self, turn: &mut Turn<'_>, batch: &[&Daemon], verdict: &Verdict) -> Option<UpgradeWait> {
        assert!(batch.iter().all(|daemon| daemon.is_up), "P1");
        assert!(!matches!(verdict, Verdict::Wait(_)), "P1");
        assert!(turn.upgrade.allow_downtime || matches!(verdict, Verdict::Safe), "P1");
        let mut units: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for daemon in batch {
            units.entry(daemon.host.clone()).or_default().insert(daemon.unit());
        }
        // A maintenance moves the primaries away, and has the leader refuse any other that would stop I/O. It covers all
        // OSDs of a host, so a smaller batch goes without.
        if batch[0].osd().is_some() && matches!(verdict, Verdict::Safe) {
            let holders = turn.cluster.daemons.iter().filter(|it| matches!(it.kind, Kind::Osd { has_data: true, .. }));
            let staying =
                holders.filter(|it| it.is_up && units.get(&it.host).is_some_and(|own| !own.contains(&it.unit())));
            let partial: BTreeSet<&String> = staying.map(|daemon| &daemon.host).collect();
            turn.maintenance = units.keys().filter(|host| !partial.contains(host)).cloned().collect();
            let outside = turn.maintenance.iter().find(|host| !turn.cluster.maintenance.contains_key(*host));
            let refusal = self.maintenance_refusal.as_deref();
            if let Some(host) = outside.filter(|_| refusal.is_none() || !turn.upgrade.allow_downtime) {
                turn.may_enter = true;
                return Some(waits::maintenance(host, refusal));
            }
        }
        // The time also tells this order from the last one, whatever the leader's clock does.
        let last = turn.upgrade.step.as_ref().and_then(|step| step.ordered_at);
        let ordered_at = Some(turn.cluster.now.max(last.map_or(0, |last| last + 1)));
        if turn.next.step.replace(UpgradeStep { units, ordered_at }).is_none() {
            turn.next.progress_at = turn.cluster.now;
        }
        self.ordered = Some((self.ordered.map_or(turn.clock, |(first, _)| first), turn.clock));
        (self.calm_since, self.maintenance_refusal) = (None, None);
        None
    }
}

impl Decision {
    fn assert_invariants(&self, last: &Upgrade) {
        if last.state == UpgradeState::Paused {
            assert!(self.next.step == last.step, "P3");
            assert!(self.actions.iter().all(|action| matches!(action, Action::ExitMaintenance(_))), "P3");
        }
        for action in &self.actions {
            match action {
                Action::EnterMaintenance(host) => assert!(self.next.maintenance.contains(host), "P4"),
                Action::ExitMaintenance(host) => assert!(last.maintenance.contains(host), "P4"),
                Action::Lead(_) => {}
            }
        }
        if self.next.state == UpgradeState::Completed {
            assert!(self.next.step.is_none(), "P5");
            assert!(self.next.maintenance.is_empty(), "P5");
        }
    }
}

impl<'a> Turn<'a> {
    /// The daemons of the step that are still part of the cluster.
    fn members(&self) -> impl Iterator<Item = &'a Daemon> + use<'a> {
        let step = self.upgrade.step.as_ref();
        self.cluster.daemons.iter().filter(move |daemon| {
            step.and_then(|step| step.units.get(&daemon.host)).is_some_and(|units| units.contains(&daemon.unit()))
        })
    }

    /// Ends the upgrade, unless it returns a wait. A dead disk must not keep it open for ever.
    fn complete(&mut self) -> Option<UpgradeWait> {
        let Turn { cluster, upgrade, .. } = *self;
        let down: Vec<&Daemon> = cluster.daemons.iter().filter(|daemon| daemon.version != upgrade.version).collect();
        if !upgrade.maintenance.is_empty() {
            return Some(waits::calm());
        } else if !down.is_empty() && cluster.now < self.next.progress_at + STRAGGLER_SECONDS {
            return Some(waits::stragglers(&down));
        }
        self.next.skipped = down.iter().map(|daemon| daemon.name.clone()).collect();
        (self.next.state, self.next.progress_at) = (UpgradeState::Completed, cluster.now);
        None
    }

    /// Adds the changes of maintenance. A host is in the record from before it enters until after it has left.
    fn conclude(self) -> Decision {
        let Turn { cluster, mut next, maintenance: wanted, may_enter, mut actions, .. } = self;
        next.maintenance.retain(|host| cluster.is_in_short_maintenance(host));
        actions.extend(next.maintenance.difference(&wanted).cloned().map(Action::ExitMaintenance));
        for host in wanted.into_iter().filter(|host| may_enter && !cluster.maintenance.contains_key(host)) {
            next.maintenance.insert(host.clone());
            actions.push(Action::EnterMaintenance(host));
        }
        Decision { next, actions }
    }
}

/// Servers come before their clients, so that a new client finds every request understood. The leader is the last
/// node, so that the lead changes only once. Gateways are last, because their restart is what guests notice.
fn stage(daemon: &Daemon) -> u8 {
    match daemon.kind {
        Kind::Mds { leads, .. } => u8::from(leads),
        Kind::Osd { .. } => 2,
        Kind::Api => 3,
        Kind::Gateway => 4,
    }
}

fn is_in_domain_of(osd: &Daemon, other: &Daemon) -> bool {
    matches!((&osd.kind, &other.kind), (Kind::Osd { domain, .. }, Kind::Osd { domain: own, .. }) if own == domain)
}

/// The groups in which `first` can be restarted, the largest first: its failure domain, its host, and itself.
fn batches<'a>(first: &'a Daemon, pending: &[&'a Daemon]) -> Vec<Vec<&'a Daemon>> {
    if first.osd().is_none() {
        return vec![vec![first]];
    }
    let osds = || pending.iter().copied().filter(|daemon| is_in_domain_of(first, daemon));
    let others: BTreeSet<&String> = osds().map(|daemon| &daemon.host).filter(|host| **host != first.host).collect();
    let hosts: BTreeSet<&String> = others.into_iter().take(HOSTS_PER_STEP_MAX - 1).chain([&first.host]).collect();
    let mut batches = vec![
        osds().filter(|daemon| hosts.contains(&daemon.host)).collect(),
        osds().filter(|daemon| daemon.host == first.host).collect(),
        vec![first],
    ];
    batches.dedup_by_key(|batch| batch.len());
    batches
}

/// The upgraded node that should take the lead before `daemon` restarts, which spares the cluster an election. One in
/// another site would hand it back.
fn successor(cluster: &Cluster, daemon: &Daemon, version: &str) -> Option<MdsId> {
    let Kind::Mds { leads: true, zone: leading, .. } = &daemon.kind else { return None };
    let upgraded = cluster.daemons.iter().filter(|node| node.is_up && !cluster.is_pending(node, version));
    let candidates = upgraded.filter_map(|node| match &node.kind {
        Kind::Mds { id, votes: true, is_witness: false, zone, .. } => Some((zone != leading, *id)),
        _ => None,
    });
    candidates.min().map(|(_, id)| id)
}
