//! Faults at the steps by which a stripe comes to be. A step is known by the message that an OSD sends for it, and the fault comes with that message:
//! those that the OSD would have sent next are never sent.

use super::World;
use crate::clock::Instant;
use ashlar_types::{ChunkId, OsdId, PgId, Version};
use ashlar_wire::{Change, Message};
use std::collections::BTreeMap;

/// What a new generation is made for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Making {
    Destage,
    WholeRows,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A destage asks for what it doesn't hold,
    Gather,
    /// and for room.
    Credit,
    /// The first member is sent its shards,
    Send(Making),
    /// has them durable,
    Store(Making),
    /// and is told to switch to them.
    Switch(Making),
    /// Shards are asked for to make those of a joining member,
    Rebuild,
    /// which is sent them,
    Push,
    /// and has them durable.
    Pushed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blow {
    /// The process is back at once.
    Crash,
    /// Of all members.
    PowerLoss,
    /// For so long that the others go on without it.
    MemberLoss,
}

impl Step {
    pub const ALL: [Step; 11] = [
        Step::Gather,
        Step::Credit,
        Step::Send(Making::Destage),
        Step::Store(Making::Destage),
        Step::Switch(Making::Destage),
        Step::Send(Making::WholeRows),
        Step::Store(Making::WholeRows),
        Step::Switch(Making::WholeRows),
        Step::Rebuild,
        Step::Push,
        Step::Pushed,
    ];

    pub fn needs_joiner(self) -> bool {
        matches!(self, Step::Rebuild | Step::Push | Step::Pushed)
    }
}

impl Blow {
    pub const ALL: [Blow; 3] = [Blow::Crash, Blow::PowerLoss, Blow::MemberLoss];
}

/// A blow that waits for its step.
#[derive(Clone, Copy, Debug)]
pub struct Ambush {
    pub step: Step,
    pub blow: Blow,
    pub down: Instant,
}

impl Ambush {
    /// `Stats::ambushes` when each blow has come at each step.
    pub const ALL: u64 = (1 << (Step::ALL.len() * Blow::ALL.len())) - 1;

    fn bit(self) -> u64 {
        let all = Step::ALL.iter().flat_map(|step| Blow::ALL.map(|blow| (*step, blow)));
        1 << all.take_while(|pair| *pair != (self.step, self.blow)).count()
    }
}

#[derive(Debug, Default)]
pub(super) struct Steps {
    ambush: Option<Ambush>,
    /// Generations that were begun since it was laid.
    made: BTreeMap<(ChunkId, Version), Making>,
}

impl World {
    /// In place of one that nobody has run into.
    pub fn lay_ambush(&mut self, ambush: Ambush) {
        self.steps = Steps { ambush: Some(ambush), made: BTreeMap::new() };
    }

    pub fn has_ambush(&self) -> bool {
        self.steps.ambush.is_some()
    }

    /// `osd` has just sent this.
    pub(super) fn spring_ambush(&mut self, osd: OsdId, message: &Message) {
        let Some(ambush) = self.steps.ambush.filter(|_| self.phase == super::Phase::Load) else { return };
        let Some((pg, _)) = self.step_of(osd, message).filter(|(_, step)| *step == ambush.step) else { return };
        let Some(members) = self.truth.pgs.get(&pg).map(|config| config.members.clone()) else { return };
        self.trace(|| format!("{ambush:?}"));
        self.steps = Steps::default();
        self.stats.ambushes |= ambush.bit();
        let victims = match ambush.blow {
            Blow::PowerLoss => members,
            _ if self.rng.permille(500) => vec![osd],
            _ => self.rng.choose(&members).copied().into_iter().collect(),
        };
        victims.into_iter().for_each(|victim| self.crash_osd_for(victim, ambush.blow != Blow::Crash, ambush.down));
    }

    fn step_of(&mut self, osd: OsdId, message: &Message) -> Option<(PgId, Step)> {
        let made = |version: &(ChunkId, Version)| self.steps.made.get(version).copied();
        Some(match message {
            Message::ShardRequest(m) if self.osds[&osd].machine.as_ref()?.is_destaging(m.pg) => (m.pg, Step::Gather),
            Message::ShardRequest(m) if self.osds[&osd].machine.as_ref()?.is_rebuilding(m.pg) => (m.pg, Step::Rebuild),
            Message::DestageRequest(m) => (m.pg, Step::Credit),
            Message::Prepare(m) => {
                let Change::Coded(coded) = &m.write.change else { return None };
                coded.shards.first()?;
                let making = if coded.is_destage { Making::Destage } else { Making::WholeRows };
                self.steps.made.insert((m.write.chunk, m.write.version), making);
                (m.pg, Step::Send(making))
            }
            Message::Prepared(m) => (m.pg, Step::Store(made(&(m.chunk, m.version))?)),
            Message::Commit(m) => (m.pg, Step::Switch(m.committed.iter().find_map(made)?)),
            Message::CodedPush(m) => (m.push.pg, Step::Push),
            Message::Pushed(m) => (m.pg, Step::Pushed),
            _ => return None,
        })
    }
}
