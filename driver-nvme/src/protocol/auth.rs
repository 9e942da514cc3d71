//! The controller's side of DH-HMAC-CHAP, for one queue. Secure channel concatenation is refused.

mod group;
mod hash;
mod message;
#[cfg(test)]
mod tests;

use ashlar_types::nvme::Key;
use group::{GROUPS, Group};
pub(crate) use hash::{Hash, is_same_mac};
use message::{Failure, Negotiate, Reply};
use std::{fmt, mem};

const NULL_GROUP: u8 = 0;

pub struct Authentication {
    host_nqn: String,
    subsystem_nqn: String,
    host: Key,
    controller: Option<Key>,
    seed: [u8; 32],
    draws: u64,
    /// The sequence number of the latest challenge.
    sequence: u32,
    transaction: u16,
    step: Step,
    /// The message that the host must fetch before it continues with `step`.
    outgoing: Option<Vec<u8>>,
    is_authenticated: bool,
}

/// The message that the host sends next.
enum Step {
    Negotiate,
    Reply(Challenge),
    Success2,
    Failed,
}

struct Challenge {
    hash: Hash,
    value: Vec<u8>,
    /// The group and the controller's exponent, unless the null group was chosen.
    exchange: Option<(&'static Group, Vec<u8>)>,
}

#[derive(Clone, Copy)]
enum Role {
    Host,
    Controller,
}

impl Authentication {
    /// `seed` must be secret and new for each queue: all challenges and exponents are derived from it.
    pub fn new(host_nqn: &str, subsystem_nqn: &str, host: Key, controller: Option<Key>, seed: [u8; 32]) -> Self {
        Authentication {
            host_nqn: host_nqn.to_owned(),
            subsystem_nqn: subsystem_nqn.to_owned(),
            host,
            controller,
            seed,
            draws: 0,
            sequence: 0,
            transaction: 0,
            step: Step::Negotiate,
            outgoing: None,
            is_authenticated: false,
        }
    }

    /// Takes the data of an Authentication Send command. The next `receive` reports any failure.
    pub fn send(&mut self, message: &[u8]) {
        if matches!(self.step, Step::Failed) {
            // A host that ignores the failure message must not keep the connection.
            self.outgoing = None;
            return;
        }
        match self.advance(message) {
            Ok(step) => self.step = step,
            Err(failure) => self.fail(failure),
        }
    }

    /// Returns the data for an Authentication Receive command, without padding.
    pub fn receive(&mut self) -> Vec<u8> {
        if self.outgoing.is_none() {
            self.fail(Failure::IncorrectMessage);
        }
        // Only the last message of a unidirectional transaction is fetched at this step.
        self.is_authenticated |= matches!(self.step, Step::Negotiate);
        self.outgoing.take().unwrap_or_default()
    }

    /// Stays true during a re-authentication, unless that fails.
    pub fn is_authenticated(&self) -> bool {
        self.is_authenticated
    }

    /// Whether the transaction has failed and the host has nothing left to fetch. The connection must then be closed.
    pub fn has_failed(&self) -> bool {
        matches!(self.step, Step::Failed) && self.outgoing.is_none()
    }

    fn fail(&mut self, failure: Failure) {
        self.step = Step::Failed;
        self.outgoing = Some(message::failure1(self.transaction, failure));
        self.is_authenticated = false;
    }

    fn advance(&mut self, message: &[u8]) -> Result<Step, Failure> {
        let (kind, transaction) = message::header(message)?;
        let is_early = self.outgoing.take().is_some();
        if matches!(self.step, Step::Negotiate) {
            self.transaction = transaction;
        }
        match (mem::replace(&mut self.step, Step::Failed), kind) {
            (_, message::FAILURE2) => {
                self.is_authenticated = false;
                Ok(Step::Failed)
            }
            _ if is_early => Err(Failure::IncorrectMessage),
            _ if transaction != self.transaction => Err(Failure::IncorrectPayload),
            (Step::Negotiate, message::NEGOTIATE) => self.challenge(&Negotiate::parse(message)?),
            (Step::Reply(challenge), message::REPLY) => {
                self.verify(&challenge, &Reply::parse(message, challenge.hash)?)
            }
            (Step::Success2, message::SUCCESS2) => {
                self.is_authenticated = true;
                Ok(Step::Negotiate)
            }
            _ => Err(Failure::IncorrectMessage),
        }
    }

    fn challenge(&mut self, offer: &Negotiate) -> Result<Step, Failure> {
        let hashes = Hash::ALL.into_iter().filter(|hash| offer.hashes.contains(&(*hash as u8)));
        let hash = hashes.min_by_key(|hash| hash.bytes().abs_diff(self.host.bytes.len()));
        let hash = hash.ok_or(Failure::HashNotUsable)?;
        // The smallest group delays I/O the least. The null group comes last: it lets an eavesdropper test guesses.
        let exchange = match GROUPS.iter().find(|group| offer.groups.contains(&group.id)) {
            Some(group) => Some((group, self.draw(group.exponent_bytes)?)),
            None if offer.groups.contains(&NULL_GROUP) => None,
            None => return Err(Failure::GroupNotUsable),
        };
        let (group, public) = match &exchange {
            Some((group, exponent)) => (group.id, group.public_value(exponent).ok_or(Failure::Failed)?),
            None => (NULL_GROUP, Vec::new()),
        };
        if self.sequence == 0 {
            self.sequence = self.draw(4)?.into_iter().fold(0, |number, byte| number << 8 | u32::from(byte));
        }
        self.sequence = self.sequence.wrapping_add(1).max(1);
        let value = self.draw(hash.bytes())?;
        self.outgoing = Some(message::challenge(self.transaction, hash, group, self.sequence, &value, &public));
        Ok(Step::Reply(Challenge { hash, value, exchange }))
    }

    fn verify(&mut self, challenge: &Challenge, reply: &Reply) -> Result<Step, Failure> {
        let hash = challenge.hash;
        let session_key = match &challenge.exchange {
            Some((group, exponent)) => {
                Some(hash.digest(&group.power(reply.public_value, exponent).ok_or(Failure::IncorrectPayload)?)?)
            }
            None if reply.public_value.is_empty() => None,
            None => return Err(Failure::IncorrectPayload),
        };
        let respond = |role, value: &[u8], sequence| match &session_key {
            Some(key) => self.response(role, hash, &hash.hmac(key, &[value])?, sequence),
            None => self.response(role, hash, value, sequence),
        };
        let is_reflected = reply.challenge == Some(&challenge.value[..]);
        if is_reflected || !is_same_mac(reply.response, &respond(Role::Host, &challenge.value, self.sequence)?) {
            return Err(Failure::Failed);
        }
        let response = reply.challenge.map(|value| respond(Role::Controller, value, reply.sequence)).transpose()?;
        self.outgoing = Some(message::success1(self.transaction, hash, response.as_deref()));
        Ok(if response.is_some() { Step::Success2 } else { Step::Negotiate })
    }

    fn response(&self, role: Role, hash: Hash, challenge: &[u8], sequence: u32) -> Result<Vec<u8>, Failure> {
        let (host, subsystem) = (self.host_nqn.as_bytes(), self.subsystem_nqn.as_bytes());
        let (key, label, own_nqn, peer_nqn) = match role {
            Role::Host => (&self.host, "HostHost", host, subsystem),
            Role::Controller => (self.controller.as_ref().ok_or(Failure::Failed)?, "Controller", subsystem, host),
        };
        let key = match Hash::from_id(key.hash) {
            Some(transform) => transform.hmac(&key.bytes, &[own_nqn, b"NVMe-over-Fabrics"])?,
            None => key.bytes.clone(),
        };
        let (sequence, transaction) = (sequence.to_le_bytes(), self.transaction.to_le_bytes());
        Ok(hash.hmac(&key, &[challenge, &sequence, &transaction, &[0], label.as_bytes(), own_nqn, &[0], peer_nqn])?)
    }

    /// Returns up to 64 pseudorandom bytes.
    fn draw(&mut self, bytes: usize) -> Result<Vec<u8>, Failure> {
        self.draws += 1;
        let mut block = Hash::Sha512.hmac(&self.seed, &[&self.draws.to_le_bytes()])?;
        block.truncate(bytes);
        Ok(block)
    }
}

/// Leaves out the seed and the exponent.
impl fmt::Debug for Authentication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authentication").field("is_authenticated", &self.is_authenticated).finish_non_exhaustive()
    }
}
