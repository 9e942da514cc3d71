//! Who may read and change which records. Gateways keep their targets' state in some of them; the others hold the volume API's users and keys.

use super::{Asker, Refusal, Verdict, allow};
use crate::witnesses::is_witness_host;
use ashlar_health::findings::{NOTIFICATIONS, WIDENED_ADMINS};
use ashlar_schedule_types as schedules;
use ashlar_trust::Role::{Admin, Api, Gateway, Mds, Osd};
use ashlar_trust::replacement::{self, Replacement};
use ashlar_trust::{Identity, hosts, plan};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::iscsi::{GATEWAYS, IscsiGateway, IscsiSessions, IscsiTarget, RESERVATIONS, SESSIONS, TARGETS};
use ashlar_types::nvme;
use ashlar_types::records::{Condition, RecordsChange};
use serde::de::DeserializeOwned;

fn is_of_joining(key: &str) -> bool {
    key.starts_with(hosts::HOSTS) || key.starts_with(hosts::CLAIMS)
}

impl Asker<'_> {
    pub(super) fn document<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        parse(&self.sealer.open(self.state.record(key)?.clone())?.value)
    }

    pub(super) fn may_read(&self, prefix: &str) -> Verdict {
        // The leader checks the health for its metrics.
        let is_of_health = prefix.starts_with(schedules::KEY_PREFIX) || prefix == WIDENED_ADMINS;
        if prefix == plan::PLAN || (self.role == Mds && is_of_health) {
            return Ok(());
        }
        if prefix == replacement::RECORD || (is_of_joining(prefix) && self.may_redeem_tokens()) {
            return Ok(());
        }
        // `osd adopt` checks whether an administrator has assigned the disk to its host.
        if self.role == Osd && prefix.starts_with(hosts::MOVED_OSDS) {
            return Ok(());
        }
        let is_of_targets =
            [TARGETS, GATEWAYS, nvme::GATEWAYS, RESERVATIONS].iter().any(|kind| prefix.starts_with(kind));
        if self.role == Gateway && is_of_targets { Ok(()) } else { self.is(&[Admin, Api], "read these records") }
    }

    pub(super) fn may_change(&self, change: &mut RecordsChange) -> Verdict {
        if self.role == Gateway {
            return self.may_change_iscsi(change);
        }
        let mut keys = change.put.iter().map(|(key, _)| key).chain(&change.delete);
        let is_of_hosts = change.command.is_none() && keys.clone().all(|key| is_of_joining(key.as_str()));
        if is_of_hosts && self.may_redeem_tokens() {
            return Ok(());
        }
        self.is(&[Admin, Api], "change records")?;
        if keys.clone().any(|key| key.as_str().starts_with(schedules::METADATA_PREFIX)) {
            self.is(&[Admin], "change the schedule of a metadata backup")?;
        }
        // Whichever instance sends the notifications reports the targets that fail.
        if keys.any(|key| key.as_str().starts_with(hosts::PREFIX) && !key.as_str().starts_with(NOTIFICATIONS)) {
            self.is(&[Admin], "add or revoke hosts")?;
        }
        change.command.as_mut().map_or(Ok(()), |command| self.may(command))
    }

    /// After a theft the leader may lack the new CA's key, so a node that has it redeems tokens through the leader.
    fn may_redeem_tokens(&self) -> bool {
        let is_of_theft = |replacement: Replacement| replacement.stolen.is_some() && !replacement.is_finished();
        self.role == Mds
            && !is_witness_host(self.state, self.name)
            && self.document(replacement::RECORD).is_some_and(is_of_theft)
    }

    fn may_change_iscsi(&self, change: &RecordsChange) -> Verdict {
        for condition in &change.conditions {
            // Whether a condition holds tells of a record too.
            match condition {
                Condition::Unchanged { prefix, .. } => self.may_read(prefix)?,
                Condition::At { key, revision } => {
                    self.may_read(key.as_str())?;
                    if self.state.record(key.as_str()).map(|record| record.revision).unwrap_or_default() != *revision {
                        return Err(Refusal::Outdated(ControlError::Conflict(condition.clone())));
                    }
                }
            }
        }
        if change.command.is_some() {
            return allow(self.is_path_switch(change), || "manage volumes: this requires the role admin or api".into());
        }
        for (key, value) in &change.put {
            allow(self.may_put(key.as_str(), value), || format!("change the record {key}"))?;
        }
        let is_own = |key: &str| key.strip_prefix(SESSIONS) == Some(self.name);
        change.delete.iter().try_for_each(|key| allow(is_own(key.as_str()), || format!("delete the record {key}")))
    }

    /// Others read these and go by the name within.
    fn may_put(&self, key: &str, value: &[u8]) -> bool {
        if [GATEWAYS, nvme::GATEWAYS].iter().any(|kind| key.strip_prefix(kind) == Some(self.name)) {
            return parse(value).is_some_and(|portal: IscsiGateway| portal.name == self.name);
        }
        if key.strip_prefix(SESSIONS) == Some(self.name) {
            return parse(value).is_some_and(|sessions: IscsiSessions| sessions.gateway == self.name);
        }
        key.strip_prefix(RESERVATIONS).is_some_and(|target| self.served(&format!("{TARGETS}{target}")).is_some())
    }

    /// Whether a gateway that is one of a target's paths takes its volume over, and changes nothing else. The condition keeps that true
    /// until the change is applied.
    fn is_path_switch(&self, change: &RecordsChange) -> bool {
        let ([(key, value)], []) = (&change.put[..], &change.delete[..]) else { return false };
        let Some(target) = self.served(key.as_str()) else { return false };
        let (name, from) = (target.volume_name.clone().into(), target.gateways.first().cloned().unwrap_or_default());
        change.command == Some(ControlRequest::MoveAttachment { name, from, to: self.name.to_owned() })
            && parse(value) == Some(target.moved_to(self.name))
            && change.conditions.iter().any(|condition| matches!(condition, Condition::At { key: at, .. } if at == key))
    }

    fn served(&self, key: &str) -> Option<IscsiTarget> {
        self.document(key).filter(|target| key.starts_with(TARGETS) && serves(self.name, target))
    }
}

/// Takes the initiators, with their CHAP secrets, out of the targets that a gateway doesn't serve. The records stay: it pages by their keys.
pub(crate) fn redact(who: &Identity, reply: &mut ControlReply) {
    let (Gateway, ControlReply::Records(page)) = (who.role, reply) else { return };
    for record in page.records.iter_mut().filter(|record| record.key.as_str().starts_with(TARGETS)) {
        let target: Option<IscsiTarget> = parse(&record.value);
        if !target.as_ref().is_some_and(|target| serves(who.name.as_str(), target)) {
            let bare = target.map(|target| IscsiTarget { initiators: Vec::new(), ..target });
            record.value = serde_json::to_vec(&bare).expect("our own structures have a JSON form").into();
        }
    }
}

fn serves(gateway: &str, target: &IscsiTarget) -> bool {
    target.gateways.iter().any(|path| path == gateway)
}

fn parse<T: DeserializeOwned>(value: &[u8]) -> Option<T> {
    serde_json::from_slice(value).ok()
}
