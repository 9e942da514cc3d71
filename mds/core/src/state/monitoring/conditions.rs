//! Lists the facts whose beginning, change and end are events. docs/guide/diagnostics.md documents each kind.

use super::{Condition, Notice, mute_name};
use crate::state::ClusterState;
use ashlar_types::MdsId;
use ashlar_types::control::ControlReply;
use ashlar_types::history::Era;
use ashlar_types::job::{JobKind, JobState};
use ashlar_types::layout::Out;
use ashlar_types::monitoring::EventSeverity::{Error, Info, Warning};
use ashlar_types::recovery::{Fault, MoveGoal};
use ashlar_types::view::{PgConfig, PoolInfo};
use std::collections::BTreeMap;

/// The facts that hold now. Keys and values are stored, so changing one announces its fact again.
#[derive(Default)]
pub(crate) struct Conditions {
    pub(crate) current: BTreeMap<String, Condition>,
    pub(crate) announcements: BTreeMap<String, Notice>,
}

impl Conditions {
    pub(super) fn add(
        &mut self,
        key: impl ToString,
        value: impl ToString,
        notice: Notice,
        ending: Option<(&str, String)>,
    ) {
        let ending = ending.map(|(kind, message)| Notice::new(Info, kind, &notice.subject, message));
        self.current.insert(key.to_string(), Condition { value: value.to_string(), ending });
        self.announcements.insert(key.to_string(), notice);
    }
}

impl ClusterState {
    pub(crate) fn conditions(&self, now: u64, leader: MdsId, term: u64) -> Conditions {
        let mut all = Conditions::default();
        let message = format!("{leader} leads the metadata service in term {term}");
        all.add("leader", term, Notice::new(Info, "leader_elected", leader, message), None);
        self.operator_conditions(now, &mut all);
        self.osd_conditions(&mut all);
        self.site_conditions(&mut all);
        self.media_conditions(&mut all);
        self.placement.pools().values().for_each(|pool| self.pool_conditions(&pool.value.info, &mut all));
        self.job_conditions(&mut all);
        self.mirror_conditions(now, &mut all);
        all
    }

    fn operator_conditions(&self, now: u64, all: &mut Conditions) {
        let message = format!("the cluster is at {}", self.level);
        all.add("level", self.level.0, Notice::new(Info, "cluster_level", "cluster", message), None);
        if let Some(at) = self.monitoring.last_backup {
            let message = "the metadata was backed up".to_owned();
            all.add("backup", at, Notice::new(Info, "metadata_backed_up", "cluster", message), None);
        }
        if let [Era::BEFORE_RESTORE, first, ..] = self.history.eras[..] {
            let message = "the metadata was restored; the events since its backup are lost".to_owned();
            all.add("restore", first.since.0, Notice::new(Warning, "metadata_restored", "cluster", message), None);
        }
        for host in self.placement.hosts_in_maintenance() {
            let notice = Notice::new(Info, "maintenance_started", host, format!("host {host} is in maintenance"));
            let ending = ("maintenance_ended", format!("the maintenance of host {host} has ended"));
            all.add(format!("maintenance/{host}"), "", notice, Some(ending));
        }
        for mute in self.monitoring.mutes_at(now) {
            let name = mute_name(&mute.code, mute.subject.as_deref());
            let colon = if mute.reason.is_empty() { "" } else { ": " };
            let notice = Notice::new(Info, "check_muted", &mute.code, format!("{name} is muted{colon}{}", mute.reason));
            let ending = ("check_unmuted", format!("{name} is no longer muted"));
            all.add(format!("mute/{name}"), mute.until, notice, Some(ending));
        }
    }

    fn osd_conditions(&self, all: &mut Conditions) {
        for osd in self.placement.osds().keys() {
            let (severity, why) = match self.place(*osd).out {
                None => continue,
                Some(Out::Asked) => (Info, "on request"),
                Some(Out::Silent) => (Warning, "because it was down for too long"),
                Some(Out::Removed) => {
                    // Kept without an announcement, so that the removal does not read as a return.
                    all.current.insert(format!("{osd}/out"), Condition { value: "removed".into(), ending: None });
                    continue;
                }
            };
            let notice = Notice::new(severity, "osd_out", osd, format!("{osd} was marked out {why}"));
            all.add(format!("{osd}/out"), severity.word(), notice, Some(("osd_in", format!("{osd} is in again"))));
        }
        // One condition for all peers, or a partition would cause an event for each pair of OSDs.
        for (osd, fault) in self.faults().keys() {
            let (key, kind, what) = match fault {
                Fault::Slow => ("slow", "osd_slow", "slower than its peers"),
                Fault::CutFromGateway => ("gateways", "osd_unreachable", "unreachable from a gateway"),
                Fault::CutFrom(_) => ("peers", "osd_unreachable", "unreachable from another OSD"),
            };
            let notice = Notice::new(Warning, kind, osd, format!("{osd} is {what}"));
            let ending = ("osd_fault_ended", format!("{osd} is no longer reported as {what}"));
            all.add(format!("{osd}/{key}"), "", notice, Some(ending));
        }
    }

    fn site_conditions(&self, all: &mut Conditions) {
        for zone in self.site_names() {
            let (kind, state) = match self.is_site_down(zone) {
                true => ("site_down", "is down or cut off"),
                false if self.pools_behind(zone) > 0 => ("site_behind", "lacks current data, and cannot take over"),
                false => continue,
            };
            let notice = Notice::new(Warning, kind, zone, format!("site {zone} {state}"));
            all.add(format!("site/{zone}"), kind, notice, Some(("site_ok", format!("no pool waits for site {zone}"))));
        }
    }

    fn media_conditions(&self, all: &mut Conditions) {
        for (osd, record) in &self.monitoring.media {
            let counts = record.errors.counts;
            // Announced at each power of ten, so that a failing disk does not flood the history.
            if let Some(magnitude) = counts.total().checked_ilog10() {
                let severity = if counts.lost_blocks > 0 { Error } else { Warning };
                let message = format!(
                    "the disk of {osd} has errors (blocks repaired: {}, blocks lost: {}, I/O errors: {})",
                    counts.repaired_blocks, counts.lost_blocks, counts.io_errors
                );
                let notice = Notice::new(severity, "media_errors", osd, message);
                all.add(format!("{osd}/media"), format!("{} {magnitude}", severity.word()), notice, None);
            }
            if record.errors.smart_passed == Some(false) {
                let message = format!("the disk of {osd} fails its SMART health check");
                all.add(format!("{osd}/smart"), "", Notice::new(Error, "smart_failed", osd, message), None);
            }
        }
    }

    fn pool_conditions(&self, pool: &PoolInfo, all: &mut Conditions) {
        let PoolInfo { id, name, pg_count, .. } = pool;
        let count_below = |needed: Option<usize>| {
            let is_below =
                |pg: &&PgConfig| pg.primary.is_none() || pg.in_sync.len() < needed.unwrap_or(pg.min_size.into());
            self.placement.pgs().of_pool(*id).filter(is_below).count()
        };
        let grades = [
            (Some(self.in_sync_min(*id)), Error, "pool_unavailable", "are unavailable"),
            // Each PG has a `min_size` of its own.
            (None, Error, "pool_read_only", "cannot take writes"),
            (Some(pool.replicas.into()), Warning, "pool_degraded", "have reduced redundancy"),
        ];
        let worst = grades.into_iter().find_map(|(needed, severity, kind, what)| {
            let count = Some(count_below(needed)).filter(|count| *count > 0)?;
            Some(Notice::new(severity, kind, name, format!("{count} of {pg_count} PGs of pool {name} {what}")))
        });
        let notice =
            worst.unwrap_or_else(|| Notice::new(Info, "pool_ok", name, format!("pool {name} has full redundancy")));
        all.add(id, notice.kind.clone(), notice, Some(("pool_deleted", format!("pool {name} was deleted"))));

        if self.placement.has_scrub_damage(*id) {
            let message = format!("a scrub found damage in pool {name} that it could not repair");
            let ending = ("scrub_clean", format!("scrubs no longer report damage in pool {name}"));
            all.add(format!("{id}/scrub"), "", Notice::new(Error, "scrub_damage", name, message), Some(ending));
        }
    }

    fn job_conditions(&self, all: &mut Conditions) {
        let Ok(ControlReply::Jobs(jobs)) = self.job_list() else { unreachable!("listing jobs cannot fail") };
        let of_volumes = jobs.into_iter().map(|job| {
            let verb = match job.kind {
                JobKind::Flatten => "flatten",
                JobKind::Zero => "zero",
                JobKind::Shrink(_) => "shrink",
                JobKind::Migrate(_) => "migrate",
            };
            (job.id, format!("{verb} volume {}", job.volume_name), job.paused, job.state == JobState::Failed)
        });
        let moves = self.placement.move_jobs().map(|(id, job)| {
            let what = match job.goal {
                MoveGoal::Drain(osd) => format!("drain {osd}"),
                MoveGoal::Replace { osd, with } => format!("replace {osd} with {with}"),
                MoveGoal::Reweight(osd) => format!("rebalance {osd}"),
                MoveGoal::Replicas(pool) => format!("change the replica count of {pool}"),
            };
            (*id, what, job.paused, false)
        });
        for (id, what, is_paused, has_failed) in of_volumes.chain(moves) {
            let (severity, kind, state) = match (has_failed, is_paused) {
                (true, _) => (Warning, "job_failed", "has failed"),
                (false, true) => (Info, "job_paused", "is paused"),
                (false, false) => (Info, "job_active", "is active"),
            };
            let ending = (!has_failed).then(|| ("job_ended", format!("{id} ({what}) has ended")));
            all.add(id, kind, Notice::new(severity, kind, id, format!("{id} ({what}) {state}")), ending);
        }
    }
}
