//! Cluster-wide settings and host maintenance.
//!
//! Maintenance never changes `in_sync`: the host's OSDs keep taking writes until they stop. It only makes them the last
//! choice for primary, keeps new replicas away from them, and keeps them from being marked out.

use crate::state::{ClusterState, Outcome, check_text, invalid, limit, wrong_state};
use ashlar_types::OsdId;
use ashlar_types::control::ControlError;
use ashlar_types::operations::{
    MAINTENANCE_MAX, OSD_OUT_AFTER_MAX, Operations, RECOVERY_RATES, SettingChange, Settings,
};
use ashlar_types::view::PgConfig;
use std::collections::BTreeSet;

/// Every daemon receives the list.
const HOSTS_MAX: usize = 1024;

impl ClusterState {
    pub(crate) fn settings(&self) -> &Settings {
        &self.placement.operations.value.settings
    }

    pub(in crate::state) fn setting_set(&mut self, change: SettingChange) -> Outcome {
        if matches!(change, SettingChange::OsdOutAfter(Some(seconds)) if seconds > OSD_OUT_AFTER_MAX) {
            return Err(invalid("osd_out_after can be at most a year; 0 means never"));
        }
        if matches!(change, SettingChange::RecoveryRateMin(Some(rate)) if rate != 0 && !RECOVERY_RATES.contains(&rate))
        {
            return Err(invalid("recovery_rate_min must be 1MiB to 16GiB per second; 0 derives it from each disk"));
        }
        let mut next = self.placement.operations.value.clone();
        next.settings.apply(change);
        self.set_operations(next)
    }

    pub(in crate::state) fn maintenance_enter(&mut self, host: String, seconds: u64, at: u64) -> Outcome {
        check_text("the host name", &host, false)?;
        if !(1..=MAINTENANCE_MAX).contains(&seconds) {
            return Err(invalid("maintenance lasts from 1 second to 7 days"));
        }
        let osds: BTreeSet<OsdId> = self.osds_known().filter(|osd| osd.host == host).map(|osd| osd.id).collect();
        let mut next = self.placement.operations.value.clone();
        let is_new = !next.maintenance.contains_key(&host);
        if is_new && next.maintenance.len() >= HOSTS_MAX {
            return Err(limit(format!("at most {HOSTS_MAX} hosts can be in maintenance")));
        }
        // Success tells the operator that the host may stop, so only the extension for a stopped host skips the check.
        if is_new || osds.iter().any(|osd| self.is_up(*osd)) {
            self.check_can_stop(&host, &osds)?;
            self.check_a_site_stays(&host, &osds)?;
        }
        next.maintenance.insert(host, at.saturating_add(seconds));
        self.set_operations(next)?;
        self.pgs_on_faults(&osds);
        self.unchanged()
    }

    /// Primaries return with the next [`crate::state::Command::Rebalance`].
    pub(in crate::state) fn maintenance_exit(&mut self, host: &str) -> Outcome {
        let mut next = self.placement.operations.value.clone();
        next.maintenance.remove(host);
        self.set_operations(next)
    }

    pub(in crate::state) fn is_in_maintenance(&self, osd: OsdId) -> bool {
        let hosts = &self.placement.operations.value.maintenance;
        !hosts.is_empty() && self.placement.osds.get(&osd).is_some_and(|osd| hosts.contains_key(&osd.value.info.host))
    }

    /// Whether a maintenance has expired, or a scrub window has opened or closed, without the state showing it.
    pub(crate) fn is_behind_clock(&self, now: u64) -> bool {
        self.operations_at(now) != self.placement.operations.value
    }

    pub(in crate::state) fn clock_reached(&mut self, now: u64) -> Outcome {
        self.set_operations(self.operations_at(now))
    }

    fn operations_at(&self, now: u64) -> Operations {
        let mut next = self.placement.operations.value.clone();
        next.maintenance.retain(|_, expiry| now < *expiry);
        next.is_scrub_window_closed = !next.settings.window_of_scrub(false).contains(now);
        next.is_deep_scrub_window_closed = !next.settings.window_of_scrub(true).contains(now);
        next
    }

    fn set_operations(&mut self, next: Operations) -> Outcome {
        if next == self.placement.operations.value {
            return self.unchanged();
        }
        self.placement.operations.modified = self.touch_view();
        self.placement.operations.value = next;
        self.done()
    }

    /// Hosts that are already in maintenance count as stopped, because they may stop at any time.
    fn keeps_running(&self, osd: OsdId, stopping: &BTreeSet<OsdId>) -> bool {
        !stopping.contains(&osd) && self.is_up(osd) && !self.is_in_maintenance(osd)
    }

    fn check_a_site_stays(&self, host: &str, osds: &BTreeSet<OsdId>) -> Result<(), ControlError> {
        let configs = osds.iter().flat_map(|osd| self.placement.pgs.of_member(*osd));
        let pools: BTreeSet<_> = configs.map(|config| config.pg.pool).collect();
        match pools.into_iter().find(|pool| self.loses_complete_site(*pool, |osd| self.keeps_running(osd, osds))) {
            None => Ok(()),
            Some(pool) => Err(wrong_state(format!(
                "cannot put {host} into maintenance: data in pool {} would become unavailable, because neither site \
                 would have all of it; end any maintenance in the other site, and wait until `ashlar site status` \
                 shows that site as ok",
                self.placement.pools[&pool].value.info.name
            ))),
        }
    }

    fn check_can_stop(&self, host: &str, osds: &BTreeSet<OsdId>) -> Result<(), ControlError> {
        let stays = |osd: &&OsdId| self.keeps_running(**osd, osds);
        let left = |config: &PgConfig| config.in_sync.iter().filter(stays).count();
        let needed = |config: &PgConfig| self.in_sync_min(config.pg.pool).max(config.min_size.into());
        let mut configs = osds.iter().flat_map(|osd| self.placement.pgs.of_member(*osd));
        let Some(config) = configs.find(|config| left(config) < needed(config)) else { return Ok(()) };

        let elsewhere = || config.members.iter().filter(|osd| !osds.contains(osd));
        let advice = if elsewhere().count() < needed(config) {
            match self.code_of(config.pg.pool).filter(|code| elsewhere().count() >= code.data().into()) {
                Some(_) => {
                    "the pool needs more hosts, or a lower min-size, with which writes have less redundancy".into()
                }
                None => "the pool needs more replicas on other hosts".to_owned(),
            }
        } else if let Some(other) = elsewhere().find(|osd| self.is_in_maintenance(**osd)) {
            format!("end the maintenance of {} first", self.placement.osds[other].value.info.host)
        } else {
            "wait until `ashlar status` shows that the other OSDs are up and in sync".to_owned()
        };
        Err(wrong_state(format!(
            "cannot put {host} into maintenance: data in pool {} would become unavailable, because {} would have {} \
             of the {} in-sync OSDs that it needs; {advice}",
            self.placement.pools[&config.pg.pool].value.info.name,
            config.pg,
            left(config),
            needed(config),
        )))
    }
}
