//! The layer stacks that a session knows (docs/internals/replication.md#fencing). New parts are sent with the newest
//! stack. An older stack is kept while a part that was sent with it is unanswered.
//!
//! K1: a number is sent with only one revision, so even a late refusal identifies the stale revision. A write restarts
//!     under a new number only after the PG has said that it did not execute it with the older stack.

use ashlar_types::capability::Signature;
use ashlar_types::{Duration, LayerId, StackRevision, Tick};
use ashlar_wire::{Message, STACKS_KEPT, SignedStack, Stack};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The metadata service usually grants a wanted stack well within this time.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Stacks {
    /// The layers of each revision, top first. Neither the map nor a stack is ever empty.
    known: BTreeMap<StackRevision, Vec<LayerId>>,
    /// The signatures of the stacks that came with a capability.
    signatures: BTreeMap<StackRevision, Signature>,
    /// A stack of at least this revision exists, and has yet to be fetched.
    wanted: Option<StackRevision>,
    /// When a refused part may next be sent with the outdated stack.
    probe_at: Option<Tick>,
}

impl Stacks {
    /// # Panics
    /// If `layers` is empty.
    pub(super) fn new(revision: StackRevision, layers: Vec<LayerId>) -> Stacks {
        assert!(!layers.is_empty(), "a volume has a layer");
        Stacks {
            known: BTreeMap::from([(revision, layers)]),
            signatures: BTreeMap::new(),
            wanted: None,
            probe_at: None,
        }
    }

    pub(super) fn newest(&self) -> StackRevision {
        *self.known.last_key_value().expect("there is always one").0
    }

    /// # Panics
    /// If the revision is neither the newest nor still in use ([`Stacks::forget_except`]).
    pub(super) fn layers(&self, revision: StackRevision) -> &[LayerId] {
        self.known.get(&revision).expect("the stack of an unanswered part is kept")
    }

    /// Adopts the signed layers, and returns whether they differ. A merge removes a layer without a new revision.
    pub(super) fn sign_newest(&mut self, layers: Vec<LayerId>, signature: Signature) -> bool {
        let newest = self.newest();
        let have_changed = self.layers(newest) != layers;
        self.known.insert(newest, layers);
        self.signatures.insert(newest, signature);
        have_changed
    }

    /// The message that sends a stack to an OSD.
    pub(super) fn message(&self, revision: StackRevision) -> Message {
        let stack = Stack { revision, layers: self.layers(revision).to_vec() };
        match self.signatures.get(&revision) {
            Some(signature) => Message::SignedStack(SignedStack { stack, signature: *signature }),
            None => Message::Stack(stack),
        }
    }

    pub(super) fn top(&self, revision: StackRevision) -> LayerId {
        self.layers(revision)[0]
    }

    /// Records that a stack of at least this revision exists, and returns whether that was unknown.
    pub(super) fn want(&mut self, revision: StackRevision) -> bool {
        let is_new = revision > self.newest() && self.wanted.is_none_or(|wanted| revision > wanted);
        if is_new {
            self.wanted = Some(revision);
        }
        is_new
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.wanted.is_some()
    }

    /// Whether it is time to repeat a refused part, so that its primary can offer the wanted stack.
    pub(super) fn take_probe(&mut self, now: Tick) -> bool {
        self.probe_at.get_or_insert(now + PROBE_INTERVAL);
        self.probe_at.take_if(|at| *at <= now).is_some()
    }

    /// Adopts a newer stack and returns true. An older one has arrived late, and is ignored.
    pub(super) fn learn(&mut self, revision: StackRevision, layers: Vec<LayerId>) -> bool {
        if revision <= self.newest() || layers.is_empty() {
            return false;
        }
        self.known.insert(revision, layers);
        self.wanted = self.wanted.filter(|wanted| *wanted > revision);
        self.probe_at = None;
        true
    }

    /// Drops all stacks except the newest and those in `held`.
    pub(super) fn forget_except(&mut self, held: &BTreeSet<StackRevision>) {
        let newest = self.newest();
        self.known.retain(|revision, _| *revision == newest || held.contains(revision));
        self.signatures.retain(|revision, _| self.known.contains_key(revision));
    }
}

/// The last few stacks that were sent on one connection, in order. This mirrors what the OSD keeps.
#[derive(Debug, Default)]
pub(super) struct SentStacks {
    revisions: VecDeque<StackRevision>,
}

impl SentStacks {
    /// Records a revision, and returns whether its stack must be sent before a request names it.
    pub(super) fn insert(&mut self, revision: StackRevision) -> bool {
        if self.revisions.contains(&revision) {
            return false;
        }
        if self.revisions.len() == STACKS_KEPT {
            self.revisions.pop_front();
        }
        self.revisions.push_back(revision);
        true
    }

    /// Forgets all revisions, as for a new connection.
    pub(super) fn clear(&mut self) {
        self.revisions.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: StackRevision = StackRevision::FIRST;

    fn layers(top: u64) -> Vec<LayerId> {
        (1..=top).rev().map(LayerId).collect()
    }

    #[test]
    fn a_newer_stack_is_adopted_and_an_older_one_ignored() {
        let mut stacks = Stacks::new(FIRST, layers(1));
        assert!(stacks.learn(StackRevision(3), layers(3)));
        assert!(!stacks.learn(StackRevision(2), layers(2)) && !stacks.learn(StackRevision(4), vec![]));
        assert_eq!((stacks.newest(), stacks.top(StackRevision(3))), (StackRevision(3), LayerId(3)));
    }

    #[test]
    fn an_older_stack_stays_while_it_is_held() {
        let mut stacks = Stacks::new(FIRST, layers(1));
        stacks.learn(StackRevision(2), layers(2));
        stacks.forget_except(&BTreeSet::from([FIRST]));
        assert_eq!(stacks.top(FIRST), LayerId(1));
        stacks.forget_except(&BTreeSet::new());
        assert_eq!(stacks.known.len(), 1);
    }

    #[test]
    fn a_stack_is_wanted_until_it_arrives() {
        let mut stacks = Stacks::new(FIRST, layers(1));
        assert!(!stacks.want(FIRST) && !stacks.is_wanted());
        assert!(stacks.want(StackRevision(3)) && !stacks.want(StackRevision(2)));
        stacks.learn(StackRevision(2), layers(2));
        assert!(stacks.is_wanted());
        stacks.learn(StackRevision(3), layers(3));
        assert!(!stacks.is_wanted());
    }

    #[test]
    fn a_stack_that_the_osd_has_evicted_is_sent_again() {
        let mut sent_stacks = SentStacks::default();
        assert!(sent_stacks.insert(FIRST) && !sent_stacks.insert(FIRST));
        assert!((2..=5).all(|revision| sent_stacks.insert(StackRevision(revision))));
        assert!(sent_stacks.insert(FIRST), "the OSD keeps four");
        sent_stacks.clear();
        assert!(sent_stacks.insert(FIRST));
    }
}
