//! Receives the daemons' reports and answers monitoring requests. Reports stay in the leader's memory, and ages count
//! only the time in which it ran (F1). See docs/internals/control-plane.md#monitoring.

mod activity;
mod crashes;
mod load;
mod observe;
mod paths;
mod registry;
mod summary;

use super::MetadataNode;
use crate::state::{Command, check_hardware, check_text};
use ashlar_types::control::{CacheReport, ControlError, ControlReply, Fragmentation, OsdReport, control_delay};
use ashlar_types::monitoring::{
    ActivityReport, CERTIFICATES_MAX, DaemonId, DaemonKind, DaemonReport, DaemonStatus, MediaErrors, MonitorStatus,
    PathReport,
};
use ashlar_types::{BootId, Duration, MdsId, OsdId, Tick};
use std::collections::{BTreeMap, VecDeque};

const API_INSTANCES_MAX: usize = 1024;
const REPORT_PERIOD: Duration = Duration::from_millis(1000);
/// Load and clock offsets of older reports are not shown.
const REPORT_AGE_MAX: Duration = Duration::from_millis(3000);
/// A daemon has missed a report after this time.
const REPORT_OVERDUE: Duration = Duration::from_millis(1500);
/// Reports that arrive closer together count as one clock sample.
const CLOCK_SAMPLE_GAP_MIN: Duration = Duration::from_millis(200);
const CLOCK_SAMPLES_MIN: usize = 3;
const CLOCK_SAMPLES_MAX: usize = 5;

#[derive(Default)]
pub(super) struct Monitor {
    /// The last reading of the wall clock, in milliseconds since 1970.
    clock: Option<(Tick, u64)>,
    heard: BTreeMap<DaemonId, Heard>,
    /// With the time of their arrival.
    paths: BTreeMap<DaemonId, (Tick, PathReport)>,
    activity: BTreeMap<String, (Tick, ActivityReport)>,
    fragmentation: BTreeMap<OsdId, Fragmentation>,
    caches: BTreeMap<OsdId, CacheReport>,
    /// The delay that each starved daemon has reported, with the time of that report.
    starved: BTreeMap<DaemonId, (Tick, u64)>,
}

struct Heard {
    report: DaemonReport,
    /// By the time for which the leader has run.
    at: Tick,
    /// By the clock that also runs during a pause.
    received: Tick,
    /// How much longer than usual the daemon was asked to wait before its next report.
    extension: Duration,
    /// Newest first.
    clock_offsets: VecDeque<i64>,
    /// When the reported media errors last rose, in seconds since 1970.
    media_changed: u64,
    /// Those of the daemon's record, and those that this leader has counted since.
    crashes: Vec<u64>,
    /// The process that reported before this one.
    previous: Option<BootId>,
}

impl Monitor {
    pub(super) fn on_leader_change(&mut self) {
        *self = Monitor { clock: self.clock, ..Monitor::default() };
    }

    fn unix_ms(&self, now: Tick) -> Result<u64, ControlError> {
        let (at, unix_ms) = self.clock.ok_or(ControlError::Busy)?;
        Ok(unix_ms.saturating_add(millis(now - at)))
    }
}

impl Heard {
    /// The age of the report, as if the daemon reported at the usual period.
    fn age(&self, ran: Tick) -> Duration {
        ran - (self.at + self.extension)
    }

    /// A delay only makes the sender's clock look late, so the largest offset is the most accurate.
    fn clock_offset(&self, ran: Tick) -> Option<i64> {
        let is_known = self.clock_offsets.len() >= CLOCK_SAMPLES_MIN && self.age(ran) <= REPORT_AGE_MAX;
        self.clock_offsets.iter().copied().max().filter(|_| is_known)
    }
}

impl MetadataNode {
    /// The time between an OSD's reports. It grows with the cluster, so that the leader gets about 300 a second.
    pub fn osd_report_period(&self) -> Duration {
        REPORT_PERIOD + self.osd_report_extension()
    }

    fn osd_report_extension(&self) -> Duration {
        Duration(3 * control_delay(self.state.osd_count()).0)
    }

    pub(super) fn on_daemon_report(
        &mut self,
        now: Tick,
        mut report: DaemonReport,
    ) -> Result<ControlReply, ControlError> {
        self.check_up_to_date()?;
        check_report(&report)?;
        self.check_reporter(&report)?;
        // A second process that cannot start says nothing about the one that runs.
        let runs = |heard: &Heard| !heard.report.is_stopping && self.detector.ran() - heard.at <= REPORT_AGE_MAX;
        if report.info.has_failed_start() && self.monitor.heard.get(&report.id).is_some_and(runs) {
            return Ok(ControlReply::Done { revision: self.state.view_revision() });
        }
        let unix_ms = self.monitor.unix_ms(now)?;
        let (mut clock_offsets, mut media_changed, mut was_stopping) = (VecDeque::new(), unix_ms / 1000, false);
        let last = self.monitor.heard.remove(&report.id);
        let has_crashed = self.follows_crash(last.as_ref(), &report);
        let stored = self.state.monitoring().daemons().get(&report.id).map(|record| &record.crashes);
        let known = last.as_ref().map(|last| &last.crashes).or(stored);
        let mut crashes = known.map(|known| crashes::recent(known, unix_ms / 1000)).unwrap_or_default();
        crashes.extend(has_crashed.then_some(unix_ms / 1000));
        let previous = match &last {
            Some(last) if last.report.boot == report.boot => last.previous,
            other => other.as_ref().map(|last| last.report.boot),
        };
        if let Some(last) = last.filter(|last| last.report.boot == report.boot) {
            // The reports of one process can arrive out of order.
            was_stopping = last.report.is_stopping;
            report.is_stopping |= was_stopping;
            report.media = report.media.combine(last.report.media, u64::max);
            if report.media == last.report.media {
                media_changed = last.media_changed;
            }
            // A leader that was paused receives a burst of old reports.
            if now - last.received <= REPORT_AGE_MAX + last.extension {
                clock_offsets = last.clock_offsets;
            }
            if now - last.received < CLOCK_SAMPLE_GAP_MIN {
                clock_offsets.pop_front();
            }
        }
        clock_offsets.truncate(CLOCK_SAMPLES_MAX - 1);
        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        clock_offsets.push_front(signed(report.unix_ms) - signed(unix_ms));
        let begins_to_stop = report.is_stopping && !was_stopping;
        let extension = if report.id.kind == DaemonKind::Osd { self.osd_report_extension() } else { Duration::ZERO };
        let at = self.detector.ran();
        let heard = Heard { report, at, received: now, extension, clock_offsets, media_changed, crashes, previous };
        self.monitor.heard.insert(heard.report.id.clone(), heard);
        // A last report is not repeated, and the leader's own host may be shutting down, or about to crash again.
        if begins_to_stop || has_crashed {
            self.observe(unix_ms / 1000);
        }
        Ok(ControlReply::Done { revision: self.state.view_revision() })
    }

    pub(super) fn on_osd_report(&mut self, report: &OsdReport) -> Result<ControlReply, ControlError> {
        if self.state.osd_info(report.osd).is_none() {
            return Err(ControlError::NotFound { what: "OSD".into(), name: report.osd.to_string() });
        }
        if self.state.hardware_of(report.osd).is_none() {
            check_hardware(&report.hardware)?;
            self.propose_own(Command::OsdHardwareFound {
                osd: report.osd,
                hardware: Box::new(report.hardware.clone()),
            });
        }
        self.monitor.fragmentation.insert(report.osd, report.fragmentation);
        match report.cache {
            Some(cache) => self.monitor.caches.insert(report.osd, cache),
            None => self.monitor.caches.remove(&report.osd),
        };
        Ok(ControlReply::Done { revision: self.state.view_revision() })
    }

    /// The address that a running metadata node has in its own configuration.
    pub(super) fn reported_address(&self, node: MdsId) -> Option<&str> {
        let heard = self.monitor.heard.get(&DaemonId::from(node))?;
        let is_current = !heard.report.is_stopping && self.detector.ran() - heard.at <= REPORT_AGE_MAX;
        Some(heard.report.info.address.as_str()).filter(|address| is_current && !address.is_empty())
    }

    fn check_reporter(&self, DaemonReport { id, boot, .. }: &DaemonReport) -> Result<(), ControlError> {
        let is_member = match id.kind {
            DaemonKind::Mds => id.mds().is_some_and(|node| self.members().contains(node)),
            DaemonKind::Osd => id.osd().is_some_and(|osd| self.state.is_present(osd, *boot)),
            DaemonKind::Gateway => self.state.has_gateway(&id.name),
            DaemonKind::Api => return self.check_room_for_api(id),
        };
        if is_member { Ok(()) } else { Err(ControlError::NotFound { what: "daemon".into(), name: id.to_string() }) }
    }

    fn check_room_for_api(&self, id: &DaemonId) -> Result<(), ControlError> {
        let is_known = self.monitor.heard.contains_key(id) || self.state.monitoring().daemons().contains_key(id);
        if is_known || self.front_ends().iter().filter(|id| id.kind == DaemonKind::Api).count() < API_INSTANCES_MAX {
            return Ok(());
        }
        Err(ControlError::Limit(format!(
            "at most {API_INSTANCES_MAX} API instances are monitored; remove old ones with `ashlar health forget`"
        )))
    }

    /// Drops the daemon's last report. The request then goes through the log, which drops its record.
    pub(super) fn on_daemon_forget(&mut self, id: &DaemonId) -> Result<(), ControlError> {
        let Some(heard) = self.monitor.heard.get(id).filter(|_| registry::is_front_end(id)) else { return Ok(()) };
        if !heard.report.is_stopping && self.detector.ran() - heard.at < REPORT_OVERDUE {
            return Err(ControlError::WrongState(format!("cannot forget {id}: it is running; stop it first")));
        }
        self.monitor.heard.remove(id);
        Ok(())
    }

    pub(super) fn monitor_status(&mut self, now: Tick) -> Result<ControlReply, ControlError> {
        self.check_up_to_date()?;
        let (now, ran) = (self.monitor.unix_ms(now)? / 1000, self.detector.ran());
        self.update_ledger();
        let pools = self.state.pool_ids().map(|pool| (pool, self.ledger.pool_volumes(pool))).collect();
        let paths = self.recent_path_reports();
        let stored = self.state.monitoring();
        let records = self.daemon_records(now);
        let crashed = records.iter().filter(|(_, record)| !record.crashes.is_empty());
        let crashes = crashed.map(|(id, record)| (id.clone(), record.crashes.clone())).collect();
        let daemons = records.into_iter().map(|(id, record)| {
            let heard = self.monitor.heard.get(&id);
            DaemonStatus {
                since: stored.daemons().get(&id).filter(|old| old.state == record.state).map(|_| record.since),
                silent_ms: heard.map(|heard| millis(heard.age(ran))),
                clock_offset_ms: heard.and_then(|heard| heard.clock_offset(ran)),
                id,
                info: record.info,
                state: record.state,
            }
        });
        let media = self.media_records().into_iter().map(|(osd, record)| (osd, record.errors));
        Ok(ControlReply::Monitor(Box::new(MonitorStatus {
            now,
            leading_ms: millis(ran - Tick(0)),
            daemons: daemons.collect(),
            media: media.filter(|(_, errors)| *errors != MediaErrors::default()).collect(),
            recording_since: stored.since(),
            last_backup: stored.last_backup(),
            samples: stored.samples().to_vec(),
            mutes: stored.mutes_at(now).cloned().collect(),
            pools,
            paths,
            starting: self.starting_osds(),
            crashes,
            // The daemon fills these two in, since only it reads the records of hosts and receives the notices.
            revoked_hosts: Default::default(),
            lockouts: Vec::new(),
            scrubs_since: self.state.scrubs_since().clone(),
            fragmentation: self.monitor.fragmentation.clone(),
            caches: self.monitor.caches.clone(),
            hardware: self.state.hardware().map(|(osd, _, hardware)| (osd, hardware.clone())).collect(),
        })))
    }
}

fn check_report(DaemonReport { id, info, load, .. }: &DaemonReport) -> Result<(), ControlError> {
    check_text("the daemon's name", &id.name, false)?;
    check_text("the host name", &info.host, true)?;
    check_text("the address", &info.address, true)?;
    check_text("the metrics address", info.metrics_address.as_deref().unwrap_or_default(), true)?;
    check_text("the version", &info.version, true)?;
    check_count("certificates", info.certificates.len(), CERTIFICATES_MAX)?;
    info.certificates.iter().try_for_each(|it| check_text("a certificate's purpose", &it.what, false))?;
    load.as_ref().map_or(Ok(()), load::check)
}

fn check_count(what: &str, count: usize, max: usize) -> Result<(), ControlError> {
    if count > max {
        return Err(ControlError::Invalid(format!("the report has {count} {what}; at most {max} are allowed")));
    }
    Ok(())
}

fn millis(span: Duration) -> u64 {
    span.as_micros() / 1000
}
