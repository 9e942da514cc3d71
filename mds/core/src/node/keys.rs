//! When the keys of capabilities are rotated, which is what makes capabilities expire. A key's age is counted in ticks during which the
//! service had a leader: so it doesn't age while nobody can renew, and no wall clock matters. Followers count too, or a service whose leader
//! changes often would never rotate.

use super::{MetadataNode, NodeAction};
use crate::state::Command;
use ashlar_types::capability::{KeyRing, Secret};
use ashlar_types::control::ControlError;
use ashlar_types::{Duration, KeyNumber, Level, Tick};

/// A rotation that has not taken effect is proposed again after this time.
const PROPOSE_AGAIN: Duration = Duration::from_millis(1000);

#[derive(Debug, Default)]
pub(super) struct Rotation {
    pub(super) entropy: Option<Secret>,
    key: Option<KeyNumber>,
    age: Duration,
    not_before: Tick,
    certificates_not_before: Tick,
}

impl MetadataNode {
    pub(super) fn on_key_tick(&mut self, now: Tick) {
        let key = self.state.keys().map(|keys| keys.number);
        if key != self.rotation.key {
            self.rotation = Rotation { entropy: self.rotation.entropy, key, ..Rotation::default() };
        }
        if self.leader.is_some() {
            self.rotation.age.0 += self.config.tick.0;
        }
        // A new cluster's OSDs thus hear of TLS no later than of the first keys.
        if now >= self.rotation.certificates_not_before
            && self.is_leader()
            && let Some(command) = self.certificates_change(self.state.level())
        {
            self.rotation.certificates_not_before = now + PROPOSE_AGAIN;
            self.propose_own(command);
        }
        let is_due = (key.is_none() || self.rotation.age >= self.config.key_period) && now >= self.rotation.not_before;
        if is_due
            && self.is_leader()
            && let Ok(command) = self.next_keys()
        {
            self.rotation.not_before = now + PROPOSE_AGAIN;
            self.propose_own(command);
        }
    }

    pub(super) fn on_keys_rotate(&mut self, id: u64, deadline: Tick, actions: &mut Vec<NodeAction>) {
        match self.next_keys() {
            Ok(command) => self.propose(id, command, deadline, actions),
            Err(error) => self.reply(id, Err(error), actions),
        }
    }

    /// What the log has yet to record of the certificates, in a cluster of this level.
    pub(super) fn certificates_change(&self, level: Level) -> Option<Command> {
        let everywhere = self.config.has_certificates.filter(|_| level >= Level::EIGHT)?;
        (everywhere != self.state.has_certificates()).then_some(Command::CertificatesFound { everywhere })
    }

    fn next_keys(&self) -> Result<Command, ControlError> {
        let entropy = self.rotation.entropy.ok_or(ControlError::Busy)?;
        let key = |number: u64| ashlar_wire::derive_key(&entropy, &number.to_le_bytes());
        Ok(Command::KeysRotate(match self.state.keys() {
            Some(keys) => keys.rotated(key(keys.number.0 + 2)),
            None => KeyRing { number: KeyNumber(1), previous: key(0), current: key(1), next: key(2) },
        }))
    }
}
