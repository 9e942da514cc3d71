//! Runs this cluster's side of all mirrors with one peer.
//!
//! In each round the shell lists the local mirrors, then the peer's, and calls [`Driver::on_round`]. Each resulting step
//! is conditional on the local record, so it never applies older knowledge of the peer to a newer local state. A driver
//! stores nothing, and a second or a paused driver can only cause extra work.

use crate::catalog::Catalog;
use crate::plan::{Round, one_line};
use ashlar_types::control::ControlRequest;
use ashlar_types::mirror::{
    Mirror, MirrorAction, MirrorChange, MirrorContact, MirrorId, MirrorList, MirrorQuery, MirrorRole,
};
use ashlar_types::{Name, Revision};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Every point needs a barrier, and each view of the cluster carries all pending ones.
const STEPS_MAX: usize = 16;
/// Full copies have their own limit, so that they never hold up the mirrors that already have an RPO to meet.
const FULL_COPIES_MAX: usize = 4;
const DIFFERENCES_MAX: usize = 8;
const RETRY_MS_MIN: u64 = 500;
const RETRY_MS_MAX: u64 = 8000;

/// The peer's answer: the mirrors that it shares with this cluster, and its time after it listed them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    pub now: u64,
    pub list: MirrorList,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send the change, and call [`Driver::on_outcome`].
    Step(MirrorChange),
    /// Send this `Begin`, run a [`Transfer`](crate::Transfer) on the reply, and call [`Driver::on_outcome`].
    Receive(MirrorChange),
    /// Stop the transfer, and report it as [`Outcome::Superseded`] unless it has already ended.
    Cancel(MirrorId),
    /// Send the request before the next round, and ignore its result.
    Record(ControlRequest),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The mirror changed meanwhile. The next round decides again.
    Superseded,
    Failed(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    Step,
    Transfer { is_full: bool },
}

#[derive(Debug)]
struct Failure {
    at: u64,
    pause_ms: u64,
    /// Not yet stored in the mirror.
    text: Option<String>,
}

#[derive(Debug)]
pub struct Driver {
    peer: Name,
    local: Catalog,
    remote: Catalog,
    running: BTreeMap<MirrorId, Work>,
    failures: BTreeMap<MirrorId, Failure>,
    recorded_at: u64,
}

impl Driver {
    pub fn new(peer: Name) -> Driver {
        let (local, remote) = (Catalog::default(), Catalog::default());
        Driver { peer, local, remote, running: BTreeMap::new(), failures: BTreeMap::new(), recorded_at: 0 }
    }

    pub fn local_query(&self) -> MirrorQuery {
        MirrorQuery { peer: Some(self.peer.clone()), since: self.local.since(), ..MirrorQuery::default() }
    }

    pub fn remote_since(&self) -> Revision {
        self.remote.since()
    }

    /// `now` is the time before the local list was requested. `random` must not repeat values, even across restarts.
    pub fn on_round(
        &mut self,
        now: u64,
        local: MirrorList,
        remote: Result<Listing, String>,
        pool: Option<&Name>,
        random: &mut dyn FnMut() -> u64,
    ) -> Vec<Action> {
        let is_local_complete = self.local.apply(local);
        let remote = match remote {
            Ok(listing) => listing,
            Err(trouble) => return self.on_unreachable(&trouble).into_iter().collect(),
        };
        if !(self.remote.apply(remote.list) && is_local_complete) {
            return Vec::new();
        }
        let (local, remote_catalog) = (std::mem::take(&mut self.local), std::mem::take(&mut self.remote));
        let round = Round { local: &local, remote: &remote_catalog, now, remote_now: remote.now, pool };
        let actions = self.decide(&round, random);
        (self.local, self.remote) = (local, remote_catalog);
        actions
    }

    pub fn on_outcome(&mut self, now: u64, id: MirrorId, outcome: Outcome) {
        self.running.remove(&id);
        match outcome {
            Outcome::Done => drop(self.failures.remove(&id)),
            Outcome::Superseded => {}
            Outcome::Failed(text) => {
                let pause_ms =
                    self.failures.get(&id).map_or(RETRY_MS_MIN, |last| (last.pause_ms * 2).min(RETRY_MS_MAX));
                self.failures.insert(id, Failure { at: now, pause_ms, text: Some(one_line(&text)) });
            }
        }
    }

    /// If this `Begin` repeats a transfer that did not fit, returns one of its volumes and the bytes that it had written.
    pub fn unfit_attempt(&self, begin: &MirrorChange) -> Option<(Name, u64)> {
        let MirrorAction::Begin { new, .. } = &begin.action else { return None };
        let mirror = self.local.mirrors.get(&begin.id)?;
        let last = mirror.incoming.as_ref().filter(|last| last.is_discarded)?;
        let volume = &mirror.members.first()?.name;
        ((last.base, last.point.id) == (new.base, new.point.id)).then(|| (volume.clone(), last.traffic.data_bytes))
    }

    fn on_unreachable(&mut self, trouble: &str) -> Option<Action> {
        // The peer may come back with an earlier state, and failed transfers should resume as soon as it does.
        self.remote = Catalog::default();
        self.failures.clear();
        let trouble = one_line(trouble);
        let is_news = self.local.list.link(&self.peer)?.trouble.as_ref() != Some(&trouble);
        is_news.then(|| self.record(MirrorContact::Failed { trouble }))
    }

    fn record(&self, contact: MirrorContact) -> Action {
        Action::Record(ControlRequest::MirrorContact { peer: self.peer.clone(), contact: Box::new(contact) })
    }

    fn decide(&mut self, round: &Round, random: &mut dyn FnMut() -> u64) -> Vec<Action> {
        let (own, others) = (&round.local.mirrors, &round.remote.mirrors);
        self.failures.retain(|id, _| own.contains_key(id) || others.contains_key(id));
        let mut actions: Vec<Action> = self.contact(round).into_iter().collect();
        for (id, _) in self.running.iter().filter(|(_, work)| matches!(work, Work::Transfer { .. })) {
            if own.get(id).is_none_or(|mirror| mirror.role != MirrorRole::Replica) {
                actions.push(Action::Cancel(*id));
            }
        }
        let mut wanted = Vec::new();
        for mirror in own.values() {
            if let Some(action) = self.next_action(round, mirror, random) {
                let deadline =
                    mirror.newest().map_or(u64::MAX, |p| p.taken_at.saturating_add(mirror.settings.rpo_seconds * 1000));
                wanted.push((
                    deadline,
                    MirrorChange { expected: Some(mirror.revision), ..mirror.change(round.now, action) },
                ));
            }
        }
        for new in others.values().filter(|other| other.role.is_source() && !own.contains_key(&other.id)) {
            if self.is_ready(new.id, round.now) {
                let volumes = new.members.iter().map(|member| member.name.clone()).collect();
                let adopt = MirrorAction::Adopt { peer: self.peer.clone(), volumes, settings: new.settings.clone() };
                wanted.push((u64::MAX, MirrorChange { expected: Some(Revision(0)), ..new.change(round.now, adopt) }));
            }
        }
        wanted.sort_by_key(|(deadline, _)| *deadline);
        actions.extend(wanted.into_iter().filter_map(|(_, change)| self.start(change)));
        actions
    }

    fn is_ready(&self, id: MirrorId, now: u64) -> bool {
        let has_waited = |failure: &Failure| now.abs_diff(failure.at) >= failure.pause_ms;
        !self.running.contains_key(&id) && self.failures.get(&id).is_none_or(has_waited)
    }

    fn next_action(&mut self, round: &Round, mirror: &Mirror, random: &mut dyn FnMut() -> u64) -> Option<MirrorAction> {
        if let Some(failure) = self.failures.get_mut(&mirror.id)
            && let Some(text) = failure.text.take().filter(|text| mirror.trouble.as_ref() != Some(text))
        {
            return Some(MirrorAction::Trouble { text: Some(text) });
        }
        if self.running.contains_key(&mirror.id) {
            return None;
        }
        let Some(action) = round.observation(mirror).or_else(|| round.step(mirror, random)) else {
            self.failures.remove(&mirror.id);
            return mirror.trouble.is_some().then_some(MirrorAction::Trouble { text: None });
        };
        // A refused claim must not delay the points of the volume that is still attached.
        if matches!(action, MirrorAction::Demote { .. })
            && let Some(failure) = self.failures.get_mut(&mirror.id)
        {
            failure.pause_ms = failure.pause_ms.min(2 * RETRY_MS_MIN);
        }
        self.is_ready(mirror.id, round.now).then_some(action)
    }

    fn start(&mut self, change: MirrorChange) -> Option<Action> {
        let (work, most) = match &change.action {
            MirrorAction::Trouble { .. } => return Some(Action::Record(change.into())),
            MirrorAction::Begin { new, .. } if new.base.is_none() => {
                (Work::Transfer { is_full: true }, FULL_COPIES_MAX)
            }
            MirrorAction::Begin { .. } => (Work::Transfer { is_full: false }, DIFFERENCES_MAX),
            _ => (Work::Step, STEPS_MAX),
        };
        if self.running.values().filter(|other| **other == work).count() >= most {
            return None;
        }
        self.running.insert(change.id, work);
        Some(if work == Work::Step { Action::Step(change) } else { Action::Receive(change) })
    }

    /// Confirms the mirrors that are up to date, five times in the shortest RPO.
    fn contact(&mut self, round: &Round) -> Option<Action> {
        let (local, now) = (round.local, round.now);
        let rpo_seconds = local.mirrors.values().map(|mirror| mirror.settings.rpo_seconds).min()?;
        let was_failing = local.list.link(&self.peer)?.trouble.is_some();
        if !was_failing && now.abs_diff(self.recorded_at) < (rpo_seconds * 200).min(5000) {
            return None;
        }
        self.recorded_at = now;
        let current_at = now.saturating_sub(local.list.changed_delay_ms.max(round.remote.list.changed_delay_ms));
        let behind =
            local.mirrors.values().filter(|mirror| !round.is_current(mirror)).map(|mirror| mirror.id).collect();
        Some(self.record(MirrorContact::Reached { at: now, current_at, revision: local.since(), behind }))
    }
}
