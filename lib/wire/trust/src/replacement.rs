//! The record of a CA replacement, and the rules by which it advances. It holds no secret, and this file does no I/O.
//! The protocol is described in docs/internals/security.md#replacing-the-ca.

use crate::hosts::Host;
use crate::{Fingerprint, Role};
use ashlar_types::Name;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The key of the record that holds the latest [`Replacement`]. Every role may read it.
pub const RECORD: &str = "trust-ca";

pub type RolesByHost = BTreeMap<Name, BTreeSet<Role>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// Hosts add the new CA to those that they trust, and metadata hosts fetch its key.
    Trust,
    /// Hosts get certificates from the new CA.
    Reissue,
    /// Hosts remove the old CA.
    Distrust,
    Finished,
}

impl Phase {
    pub fn describe(self) -> &'static str {
        match self {
            Phase::Trust => "phase 1 of 3 (trust both CAs)",
            Phase::Reissue => "phase 2 of 3 (reissue the certificates)",
            Phase::Distrust => "phase 3 of 3 (distrust the old CA)",
            Phase::Finished => "finished",
        }
    }
}

/// The certificates of a replacement, in DER.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    pub old: Vec<u8>,
    pub new: Vec<u8>,
    /// The new CA's key, signed by the old CA. With it, a client that has missed the first phase can verify a node.
    pub cross: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    pub certificates: Succession,
    /// Set if the old key is stolen. It names the host that created the new key; all others need a join token.
    pub stolen: Option<Name>,
    pub phase: Phase,
    /// Seconds since 1970.
    pub started_at: u64,
    pub phase_started_at: u64,
    /// The hosts whose API has an HTTPS certificate from the cluster's CA.
    pub https_hosts: BTreeSet<Name>,
    /// The operator's confirmation that the clients of those APIs trust both CAs.
    pub clients_ready: bool,
    /// Whether the capability keys have been replaced after a theft.
    pub keys_rotated: bool,
    /// The credentials that no phase waits for.
    pub skipped: RolesByHost,
    /// The credentials that have completed this phase.
    pub done: RolesByHost,
    /// The credentials that this phase waits for.
    pub waiting: RolesByHost,
}

/// A host's statement that the credentials of these roles have completed a phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The new CA, which identifies the replacement.
    pub authority: Fingerprint,
    pub phase: Phase,
    pub roles: BTreeSet<Role>,
    pub serves_https: bool,
}

impl Replacement {
    pub fn begin(certificates: Succession, stolen: Option<Name>, now: u64) -> Replacement {
        Replacement {
            certificates,
            stolen,
            phase: Phase::Trust,
            started_at: now,
            phase_started_at: now,
            https_hosts: BTreeSet::new(),
            clients_ready: false,
            keys_rotated: false,
            skipped: RolesByHost::new(),
            done: RolesByHost::new(),
            waiting: RolesByHost::new(),
        }
    }

    pub fn old_ca(&self) -> Fingerprint {
        Fingerprint::of(&self.certificates.old)
    }

    pub fn new_ca(&self) -> Fingerprint {
        Fingerprint::of(&self.certificates.new)
    }

    pub fn is_finished(&self) -> bool {
        self.phase == Phase::Finished
    }

    /// Whether `authority` is the old or the new CA. After a metadata restore, the hosts may have a later one.
    pub fn involves(&self, authority: Fingerprint) -> bool {
        authority == self.old_ca() || authority == self.new_ca()
    }

    /// Whether a thief may have signed the certificates of `issuer`.
    pub fn suspects(&self, issuer: Fingerprint) -> bool {
        self.stolen.is_some() && !self.is_finished() && issuer != self.new_ca()
    }

    pub fn waits_for_clients(&self) -> bool {
        self.phase == Phase::Trust && !self.https_hosts.is_empty() && !self.clients_ready
    }

    pub fn waits_for_key_rotation(&self) -> bool {
        self.phase == Phase::Distrust && self.stolen.is_some() && !self.keys_rotated
    }

    /// Records what a report adds to the current phase, and returns whether it added anything.
    pub fn accept(&mut self, host: &Name, report: &Report) -> bool {
        let is_current = report.authority == self.new_ca() && report.phase == self.phase;
        let Some(awaited) = self.waiting.get_mut(host).filter(|_| is_current) else { return false };
        let completed: BTreeSet<Role> = awaited.intersection(&report.roles).copied().collect();
        if completed.is_empty() {
            return false;
        }
        awaited.retain(|role| !completed.contains(role));
        self.waiting.retain(|_, roles| !roles.is_empty());
        self.done.entry(host.clone()).or_default().extend(completed);
        self.https_hosts.extend(report.serves_https.then(|| host.clone()));
        true
    }

    /// Updates `waiting`, because hosts may join, leave or be skipped at any time.
    pub fn recount(&mut self, hosts: &[Host]) {
        // A workstation serves nobody, so it can do the first and last phase whenever it runs a command.
        let needs_workstations = self.phase == Phase::Reissue || self.phase == Phase::Distrust && self.stolen.is_some();
        let is_awaited = |host: &&Host| needs_workstations || host.roles.iter().any(|role| *role != Role::Admin);
        let open = |host: &Host| {
            let is_in = |set: &RolesByHost, role| set.get(&host.name).is_some_and(|roles| roles.contains(role));
            let roles = host.roles.iter().filter(|role| !is_in(&self.done, *role) && !is_in(&self.skipped, *role));
            (host.name.clone(), roles.copied().collect::<BTreeSet<Role>>())
        };
        let all = hosts.iter().filter(is_awaited).map(open);
        self.waiting = all.filter(|(_, roles)| !roles.is_empty() && !self.is_finished()).collect();
    }

    /// Begins the next phase if the current one waits for nothing.
    pub fn advance(&mut self, hosts: &[Host], now: u64) {
        self.recount(hosts);
        if !self.waiting.is_empty() || self.waits_for_clients() || self.waits_for_key_rotation() {
            return;
        }
        self.phase = match self.phase {
            Phase::Trust => Phase::Reissue,
            Phase::Reissue => Phase::Distrust,
            Phase::Distrust => Phase::Finished,
            Phase::Finished => return,
        };
        self.phase_started_at = now;
        self.done.clear();
        self.recount(hosts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(name: &str, roles: &[Role]) -> Host {
        Host { roles: roles.iter().copied().collect(), ..Host::new(name.parse().expect("a name")) }
    }

    fn begin(stolen: Option<Name>) -> Replacement {
        Replacement::begin(Succession { old: vec![1], new: vec![2], cross: vec![3] }, stolen, 0)
    }

    fn report(replacement: &Replacement, roles: &[Role]) -> Report {
        let roles = roles.iter().copied().collect();
        Report { authority: replacement.new_ca(), phase: replacement.phase, roles, serves_https: false }
    }

    fn awaited(replacement: &Replacement) -> Vec<&str> {
        replacement.waiting.keys().map(Name::as_str).collect()
    }

    #[test]
    fn each_phase_waits_for_every_role_and_only_the_second_for_workstations() {
        let hosts = [host("a", &[Role::Osd, Role::Admin]), host("revoked", &[]), host("w", &[Role::Admin])];
        let mut replacement = begin(None);
        for (phase, names) in [(Phase::Trust, &["a"][..]), (Phase::Reissue, &["a", "w"]), (Phase::Distrust, &["a"])] {
            replacement.advance(&hosts, 1);
            assert_eq!((replacement.phase, &awaited(&replacement)[..]), (phase, names));
            replacement.accept(&hosts[2].name, &report(&replacement, &[Role::Admin]));
            assert!(replacement.accept(&hosts[0].name, &report(&replacement, &[Role::Osd])));
            replacement.advance(&hosts, 1);
            assert_eq!((replacement.phase, awaited(&replacement)), (phase, vec!["a"]));
            assert!(replacement.accept(&hosts[0].name, &report(&replacement, &Role::ALL)));
        }
        replacement.advance(&hosts, 1);
        assert!(replacement.is_finished() && replacement.waiting.is_empty());
    }

    #[test]
    fn a_report_of_another_phase_or_replacement_does_not_count() {
        let (hosts, mut replacement) = ([host("a", &[Role::Osd])], begin(None));
        replacement.recount(&hosts);
        let good = report(&replacement, &[Role::Osd]);
        assert!(!replacement.accept(&hosts[0].name, &Report { phase: Phase::Reissue, ..good.clone() }));
        assert!(!replacement.accept(&hosts[0].name, &Report { authority: replacement.old_ca(), ..good }));
        assert_eq!(awaited(&replacement), ["a"]);
    }

    #[test]
    fn https_clients_and_the_key_rotation_after_a_theft_hold_their_phases() {
        let hosts = [host("a", &[Role::Api])];
        let mut replacement = begin(Some(hosts[0].name.clone()));
        replacement.recount(&hosts);
        replacement.accept(&hosts[0].name, &Report { serves_https: true, ..report(&replacement, &[Role::Api]) });
        replacement.skipped.insert(hosts[0].name.clone(), Role::ALL.into());
        let run = |replacement: &mut Replacement| {
            (0..3).for_each(|_| replacement.advance(&hosts, 1));
            replacement.phase
        };
        assert_eq!(run(&mut replacement), Phase::Trust);
        replacement.clients_ready = true;
        assert_eq!(run(&mut replacement), Phase::Distrust);
        replacement.keys_rotated = true;
        assert_eq!(run(&mut replacement), Phase::Finished);
    }
}
