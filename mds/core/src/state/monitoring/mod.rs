//! The monitoring data that outlives a leader: known daemons, media errors, events, capacity samples, mutes and the
//! time of the last backup. Nothing else in the state depends on it.

mod conditions;
mod mirrors;
mod observation;
mod samples;

pub use observation::{Condition, DaemonRecord, MediaRecord, Notice, Observation};

use super::{ClusterState, Outcome, check_text, invalid, limit, not_found};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::monitoring::{
    CapacitySample, DaemonId, DaemonKind, EVENT_PAGE_MAX, EVENTS_MAX, Event, EventCursor, EventPage, MUTE_SECONDS_MAX,
    MUTES_MAX, MediaErrors, Mute,
};
use ashlar_types::{OsdId, PoolId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Monitoring {
    /// Rises with each change that invalidates an [`Observation`] in flight.
    version: u64,
    /// The time of the first observation.
    since: Option<u64>,
    daemons: BTreeMap<DaemonId, DaemonRecord>,
    media: BTreeMap<OsdId, MediaRecord>,
    conditions: BTreeMap<String, Condition>,
    events: VecDeque<Event>,
    samples: Vec<CapacitySample>,
    mutes: Vec<Mute>,
    last_backup: Option<u64>,
}

impl Monitoring {
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn since(&self) -> Option<u64> {
        self.since
    }

    pub fn daemons(&self) -> &BTreeMap<DaemonId, DaemonRecord> {
        &self.daemons
    }

    pub fn media(&self) -> &BTreeMap<OsdId, MediaRecord> {
        &self.media
    }

    pub fn events(&self) -> &VecDeque<Event> {
        &self.events
    }

    pub(crate) fn conditions(&self) -> &BTreeMap<String, Condition> {
        &self.conditions
    }

    pub(crate) fn samples(&self) -> &[CapacitySample] {
        &self.samples
    }

    pub(crate) fn last_backup(&self) -> Option<u64> {
        self.last_backup
    }

    pub(crate) fn mutes_at(&self, now: u64) -> impl Iterator<Item = &Mute> {
        self.mutes.iter().filter(move |mute| now < mute.until)
    }

    fn newest_event(&self) -> u64 {
        self.events.back().map_or(0, |event| event.number)
    }

    pub(super) fn assert_bounded(&self) {
        assert!(self.events.len() <= EVENTS_MAX && self.mutes.len() <= MUTES_MAX, "events and mutes are bounded");
        assert!(self.samples.len() <= samples::SAMPLES_MAX, "capacity samples are bounded");
        let span = self.events.front().map_or(0, |oldest| self.newest_event() + 1 - oldest.number);
        assert!(span == self.events.len() as u64, "event numbers have no gaps");
    }
}

/// The leader calls this, so that no oversized text enters the log.
pub(crate) fn check_monitoring_texts(request: &ControlRequest) -> Result<(), ControlError> {
    let (code, subject, reason) = match request {
        ControlRequest::HealthMute { code, subject, reason, .. } => (code, subject, reason.as_str()),
        ControlRequest::HealthUnmute { code, subject } => (code, subject, ""),
        ControlRequest::DaemonForget { daemon } => return check_text("the daemon's name", &daemon.name, false),
        _ => return Ok(()),
    };
    check_text("the code", code, false)?;
    check_text("the subject", subject.as_deref().unwrap_or_default(), true)?;
    check_text("the reason", reason, true)
}

fn mute_name(code: &str, subject: Option<&str>) -> String {
    subject.map_or_else(|| code.to_owned(), |subject| format!("{code} for {subject}"))
}

impl ClusterState {
    pub fn monitoring(&self) -> &Monitoring {
        &self.monitoring
    }

    pub(super) fn health_mute(&mut self, mute: Mute, at: u64) -> Outcome {
        if !(1..=MUTE_SECONDS_MAX).contains(&(mute.until - at)) {
            return Err(invalid("a mute lasts from 1 second to a year"));
        }
        let is_other = |other: &&Mute| (&other.code, &other.subject) != (&mute.code, &mute.subject);
        let mut mutes: Vec<Mute> = self.monitoring.mutes_at(at).filter(is_other).cloned().collect();
        if mutes.len() >= MUTES_MAX {
            return Err(limit(format!("at most {MUTES_MAX} checks can be muted; run `ashlar health unmute` first")));
        }
        mutes.push(mute);
        self.monitoring.mutes = mutes;
        self.done()
    }

    pub(super) fn health_unmute(&mut self, code: &str, subject: Option<&str>) -> Outcome {
        let mutes = &mut self.monitoring.mutes;
        let index = mutes.iter().position(|mute| mute.code == code && mute.subject.as_deref() == subject);
        mutes.remove(index.ok_or_else(|| not_found("mute", mute_name(code, subject)))?);
        self.done()
    }

    pub(super) fn daemon_forget(&mut self, daemon: &DaemonId) -> Outcome {
        if matches!(daemon.kind, DaemonKind::Mds | DaemonKind::Osd) {
            let kind = daemon.kind.word();
            return Err(invalid(format!(
                "only a gateway or an API instance can be forgotten; use `ashlar {kind} remove` for {daemon}"
            )));
        }
        self.monitoring.daemons.remove(daemon).ok_or_else(|| not_found("daemon", daemon))?;
        self.monitoring.version += 1;
        self.done()
    }

    pub(super) fn media_errors_clear(&mut self, osd: OsdId) -> Outcome {
        if !self.placement.osds().contains_key(&osd) || self.is_removed(osd) {
            return Err(not_found("OSD", osd));
        }
        // The rest of the record stays, because the running process keeps reporting the same errors.
        if let Some(record) = self.monitoring.media.get_mut(&osd) {
            record.errors = MediaErrors::default();
        }
        self.monitoring.version += 1;
        self.done()
    }

    pub(super) fn mds_backup_done(&mut self, at: u64) -> Outcome {
        self.monitoring.last_backup = Some(at);
        self.done()
    }

    pub(super) fn event_list(&self, cursor: EventCursor, limit: u32) -> Outcome {
        let (all, limit) = (&self.monitoring.events, limit.min(EVENT_PAGE_MAX) as usize);
        let range = match cursor {
            EventCursor::After(number) => all.partition_point(|event| event.number <= number)..all.len(),
            EventCursor::Before(number) => {
                let end = all.partition_point(|event| event.number < number);
                end.saturating_sub(limit)..end
            }
        };
        Ok(ControlReply::Events(EventPage {
            events: all.range(range).take(limit).cloned().collect(),
            oldest: all.front().map_or(0, |event| event.number),
            newest: self.monitoring.newest_event(),
        }))
    }

    pub(crate) fn pool_ids(&self) -> impl Iterator<Item = PoolId> {
        self.placement.pools().keys().copied()
    }
}
