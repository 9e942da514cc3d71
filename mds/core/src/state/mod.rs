//! The replicated state machine: what must not be lost or disagree. One [`Command`] of the Raft log in, one answer out.
//! S1: the in-sync members of a PG are all up, or none of them is; so a PG with a primary waits for nobody known dead.
//! S2: a volume's floor is passed by all its PGs (span.rs), or the volume has a pending barrier that carries it.
//! S3: a handler checks everything before it changes anything, so a refusal leaves no trace.
//! Every node applies the same commands in the same order and must reach the same state: no clock, no randomness, no
//! unordered maps.
//!
//! | directory | subject |
//! | --- | --- |
//! | placement/ | OSDs, pools, the configurations and scrubs of PGs, and moves between OSDs |
//! | volumes/ | volumes and their backings, fencing, layers and snapshots, jobs, deletion, space and mirrors |
//! | keys/ | master keys, the keys of volumes, and erasure by key |
//! | access/ | grants and TLS on the data path, the volume API's records, and the audit trail |
//! | monitoring/ | known daemons, events, capacity samples and mutes |
//! | restore/ | bringing a backup of the state in line with the disks |
//! | format/ | the bytes of log entries and snapshots |
//!
//! The files here concern the whole state: command.rs, level.rs (upgrades), rules.rs (old logs), history.rs (rollbacks)
//! and invariants.rs.
//!
//! Each of the first five directories has a part of [`ClusterState`], whose fields are private to it. Other directories read
//! the part through its methods, and change it through those or through the directory's methods of `ClusterState`.

mod access;
mod command;
pub(crate) mod format;
mod history;
mod invariants;
mod keys;
mod level;
mod monitoring;
mod placement;
mod restore;
mod rules;
mod volumes;

#[cfg(test)]
mod tests;

pub use access::audit::AuditChange;
pub use command::{Command, Verdict};
pub use format::FormatError;
pub(crate) use monitoring::check_monitoring_texts;
pub use monitoring::{Condition, DaemonRecord, MediaRecord, Monitoring, Notice, Observation};
pub(crate) use placement::moves::influx::ReportedSpace;
pub(crate) use placement::moves::locality::{Home, OsdSpace};
pub(crate) use placement::osds::hardware::check_hardware;
pub(crate) use placement::pgs::recovery::FAULTS_MAX;
pub use placement::pgs::sites::SitesReview;
pub use restore::{Coverage, Finding, RestoreError, decode_survey, encode_survey};
pub(crate) use volumes::deletion::expendable::{Candidates, Expendable};
pub(crate) use volumes::jobs::copy_size::CopySize;
pub(crate) use volumes::jobs::job::NO_GATEWAY;
pub use volumes::layers::merge::MergeReview;
pub(crate) use volumes::mirror::UnsentLayers;
pub(crate) use volumes::space::reserve::Demand;
pub(crate) use volumes::space::usage;

use ashlar_types::control::{ControlError, ControlReply, ControlRequest, Handling};
use ashlar_types::history::OsdProcess;
use ashlar_types::monitoring::Mute;
use ashlar_types::view::ClusterView;
use ashlar_types::{ClusterId, LayerId, Level, Revision};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use access::Access;
use format::fields::stored_fields;
use history::History;
use keys::Keys;
use placement::Placement;
use volumes::Volumes;

/// A value and the revision that last changed it, so that a view can be told as a difference.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Revised<T> {
    modified: Revision,
    value: T,
}

/// The ids to be given out next. None is ever used twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct NextIds {
    osd: u32,
    pool: u32,
    volume: u64,
    layer: u64,
    snapshot: u64,
    attachment: u64,
    session: u64,
    barrier: u64,
}

/// The state of a cluster. See the header of this file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterState {
    cluster: ClusterId,
    level: Level,
    /// The Raft index of the last command applied.
    applied: u64,
    /// The Raft index of the last command that changed what [`ClusterView`] shows.
    view_revision: Revision,
    next: NextIds,
    history: History,
    placement: Placement,
    volumes: Volumes,
    keys: Keys,
    access: Access,
    monitoring: Monitoring,
    /// Of the newest backup of the metadata.
    coverage: Option<Coverage>,
}

stored_fields!(ClusterState {
    required cluster,
    required level,
    required applied,
    required view_revision,
    required next,
    required history,
    optional monitoring,
    optional coverage,
} except { placement, volumes, keys, access });

/// What a handler gives back.
type Outcome = Result<ControlReply, ControlError>;

impl ClusterState {
    /// A cluster with nothing in it: as if made by index 1, so that a watcher of revision 0 is told which cluster it is. The
    /// first command has index 2. All ids begin at 1.
    pub fn new(cluster: ClusterId) -> ClusterState {
        ClusterState::at_level(cluster, Level::NEWEST)
    }

    /// An empty cluster at the given level, as the binary of that level creates it.
    pub fn at_level(cluster: ClusterId, level: Level) -> ClusterState {
        ClusterState {
            cluster,
            level,
            applied: 1,
            view_revision: Revision(1),
            next: NextIds { osd: 1, pool: 1, volume: 1, layer: 1, snapshot: 1, attachment: 1, session: 1, barrier: 1 },
            history: History::default(),
            placement: Placement::default(),
            volumes: Volumes::default(),
            keys: Keys::default(),
            access: Access::default(),
            monitoring: Monitoring::default(),
            coverage: None,
        }
    }

    /// Applies the command at Raft index `index`. Indexes rise; entries that carry no command are skipped by the caller.
    pub fn apply(&mut self, index: u64, command: Command) -> Result<ControlReply, ControlError> {
        assert!(index > self.applied, "commands are applied once, in the order of the log");
        let publishes = matches!(command, Command::MarksRecord { .. }) && self.has_unpublished_changes();
        self.applied = index;
        if publishes {
            self.touch_view();
        }
        let first_barrier = self.next.barrier;
        let had_expendable = self.has_expendable();
        let outcome = self.execute(command);
        if self.has_expendable() != had_expendable {
            self.layout_changes();
        }
        self.update_sites();
        self.record_lineages(first_barrier);
        self.report_touched();
        outcome
    }

    fn execute(&mut self, command: Command) -> Outcome {
        match command {
            Command::Audited { at, by, what, command } => self.audited(at, by, what, *command),
            Command::Seeded { seed, command } => {
                self.reseed(seed);
                self.execute(*command)
            }
            Command::PoolPlaced { spec, code: None, members } => self.pool_placed(*spec, None, members),
            Command::PoolPlaced { spec, code: Some(code), members } => self.coded_pool_placed(*spec, code, members),
            Command::Request(request) => self.apply_request(request),
            Command::OsdDown { osd, boot } => self.osd_down(osd, boot),
            Command::KeysRotate(keys) => self.keys_rotate(keys),
            Command::CertificatesFound { everywhere } => self.certificates_found(everywhere),
            Command::OsdUp { osd, boot } => self.osd_up(osd, boot),
            Command::FaultsReported { faults } => self.faults_reported(&faults),
            Command::FaultsOver { faults } => self.faults_over(&faults),
            Command::MoveJobsDone { jobs } => self.move_jobs_done(&jobs),
            Command::Rebalance { pgs } => self.rebalance(&pgs),
            Command::PrimariesFollow { pgs } => self.primaries_follow(&pgs),
            Command::ReserveJudged(verdict) => self.reserve_judged(&verdict),
            Command::JobTake { job, replaces, gateway, boot } => self.job_take(job, replaces, gateway, boot),
            Command::BinClock { now } => self.bin_clock_set(now),
            Command::LockClock { now } => self.lock_clock_set(now),
            Command::BinExpire { volumes, now } => self.bin_expire(&volumes, now),
            Command::UndoExpire { snapshots, now } => self.undo_expire(&snapshots, now),
            Command::MakeRoom { volumes, snapshots } => self.make_room(&volumes, &snapshots),
            Command::PoolGrow { pool, pgs } => self.pool_grow(pool, pgs),
            Command::PgsMove { moves } => self.pgs_move(&moves),
            Command::OsdSilent { osd, boot } => self.osd_silent(osd, boot),
            Command::ClockReached { now } => self.clock_reached(now),
            Command::Observed { version, at, observation } => self.observed(version, at, *observation),
            Command::MergesDefer { volumes } => self.merges_defer(volumes),
            Command::ScrubsSchedule { now, pgs } => self.scrubs_schedule(now, &pgs),
            Command::MergesReview(review) => self.merges_review(review),
            Command::SitesReview(review) => self.sites_review(review),
            Command::BackupCovers(coverage) => {
                self.coverage = Some(coverage);
                self.done()
            }
            Command::EraBegin { id } => self.era_begin(id),
            Command::MarksRecord { marks } => self.marks_record(&marks),
            Command::OsdStarted { process, mark, reached, hardware } => {
                self.osd_started(*process, mark, reached, hardware)
            }
            Command::OsdHardwareFound { osd, hardware } => self.osd_hardware_found(osd, *hardware),
        }
    }

    fn apply_request(&mut self, request: ControlRequest) -> Outcome {
        use ControlRequest as R;
        self.admit_request(&request)?;
        match request {
            R::PoolCreate { spec, code: None } if !spec.has_rule() => self.pool_create(*spec),
            R::PoolRename { name, to } => self.pool_rename(&name, to),
            R::PoolDelete { name } => self.pool_delete(&name),
            R::SettingSet { change } => self.setting_set(change),
            R::SiteChange(change) => self.site_change(*change),
            R::MaintenanceEnter { host, seconds, at } => self.maintenance_enter(host, seconds, at),
            R::MaintenanceExit { host } => self.maintenance_exit(&host),
            R::HealthMute { code, subject, reason, error, seconds, at } => {
                self.health_mute(Mute { code, subject, reason, error, until: at.saturating_add(seconds) }, at)
            }
            R::HealthUnmute { code, subject } => self.health_unmute(&code, subject.as_deref()),
            R::DaemonForget { daemon } => self.daemon_forget(&daemon),
            R::MediaErrorsClear { osd } => self.media_errors_clear(osd),
            R::MdsBackupDone { at } => self.mds_backup_done(at),
            R::PoolSetScope { name, scope } => self.pool_set_scope(&name, scope),
            R::OsdSetClass { osd, class } => self.osd_set_class(osd, class),
            R::LevelRaise { level, .. } => self.level_raise(level),
            R::PoolSet { name, over_commit } => self.pool_set(&name, over_commit),
            R::PoolSetCopies { name, replicas, min_size, failure_domain } => {
                self.pool_set_copies(&name, replicas, min_size, failure_domain)
            }
            R::PoolSetPgs { name, pgs } => self.pool_set_pgs(&name, pgs),
            R::OsdSet { osd, change } => self.osd_set(osd, &change),
            R::OsdReplace { osd, with } => self.osd_replace(osd, with),
            R::OsdAbandon { osd, accept_data_loss } => self.osd_abandon(osd, accept_data_loss),
            R::OsdRemove { osd } => self.osd_remove(osd),
            R::BalancePause { paused } => self.balance_pause(paused),
            R::VolumeCreate { name, size, pool, provision, wipe_freed } => {
                self.volume_create(name, size, pool, provision, wipe_freed)
            }
            R::VolumeRename { name, to } => self.volume_rename(&name, to),
            R::VolumeUpdate { name, changes } => self.volume_update(&name, changes),
            R::VolumeSet { name, provision } => self.volume_set(&name, provision),
            R::VolumeDelete { name, with_snapshots } => self.volume_delete(&name, with_snapshots),
            R::VolumeDeleteUnused { volume } => self.volume_delete_unused(volume),
            R::VolumeExtend { name, size } => self.volume_extend(&name, size),
            R::VolumeShrink { name, size, gateway } => self.volume_shrink(&name, size, &gateway),
            R::SnapshotCreate { volume, name, taken_at, thin } => self.snapshot_create(&volume, name, taken_at, thin),
            R::SnapshotKeep { volume, before } => self.snapshot_keep(&volume, before),
            R::SnapshotRename { volume, name, to } => self.snapshot_rename(&volume, &name, to),
            R::SnapshotDelete { volume, name } => self.snapshot_delete(&volume, &name),
            R::SnapshotLock { snapshots, rule, at } => self.snapshot_lock(&snapshots, rule, at),
            R::SnapshotUnlock { snapshot } => self.snapshot_unlock(&snapshot),
            R::SourceImport(import) => self.source_import(*import),
            R::SourceSet { name, source, accept_change } => self.source_set(&name, *source, accept_change),
            R::SnapshotGroupCreate { name, volumes, taken_at } => self.snapshot_group_create(name, volumes, taken_at),
            R::SnapshotGroupDelete { name } => self.snapshot_group_delete(&name),
            R::ScheduledCreate { run, name, volumes, taken_at } => self.scheduled_create(run, name, &volumes, taken_at),
            R::ScheduledCreateEach { run, name, volumes, taken_at } => {
                self.scheduled_create_each(run, &name, &volumes, taken_at)
            }
            R::ScheduledExpire { schedule, snapshots } => self.scheduled_expire(schedule, &snapshots),
            R::PoolSetLocal { name, delay } => self.pool_set_local(&name, delay),
            R::PoolKeepDeleted { name, retention } => self.pool_keep_deleted(&name, retention),
            R::VolumeToBin { name, with_snapshots, retention, at } => {
                self.volume_to_bin(&name, with_snapshots, retention, at)
            }
            R::BinRestore { volume, name } => self.bin_restore(volume, name),
            R::BinPurge { volume } => self.bin_purge(volume),
            R::VolumeWipe { name, with_snapshots, at } => self.volume_wipe(&name, with_snapshots, at),
            R::BinWipe { volume, at } => self.bin_wipe(volume, at),
            R::WipeDone { osd, wipes, report } => self.wipe_done(osd, &wipes, report),
            R::WipeForget { wipe, give_up } => self.wipe_forget(wipe, give_up),
            R::VolumeSetMode { names, mode } => self.volume_set_mode(&names, mode),
            R::VolumeSetWipeFreed { names, on } => self.volume_set_wipe_freed(&names, on),
            R::DataTlsSet { on } => self.data_tls_set(on),
            R::DataTlsReset => self.data_tls_reset(),
            R::MergeDone { merge, pgs } => self.merge_done(merge, &pgs),
            R::VolumeFlatten { name, rate } => self.volume_flatten(&name, rate),
            R::VolumeMigrate { name, pool, provision, rate } => {
                self.volume_migrate(&name, &pool, provision, rate, false)
            }
            R::Encrypt(request) => self.encrypt(*request),
            R::Encryption(request) => self.apply_encryption(*request),
            R::JobSet { job, rate, paused } if self.is_move_job(job) => self.move_job_set(job, rate, paused),
            R::JobCancel { job } if self.is_move_job(job) => self.move_job_cancel(job),
            R::JobSet { job, rate, paused } => self.job_set(job, rate, paused),
            R::JobCancel { job } => self.job_cancel(job),
            R::JobProgress { job, session, position, filled, trouble } => {
                self.job_progress(job, session, position, filled, trouble)
            }
            R::JobDone { job, session } => self.job_done(job, session),
            R::ShrinkStart { name, size, force } => self.shrink_start(&name, size, force),
            R::ShrinkEnd { job, session, disk, refusal } => self.shrink_end(job, session, disk, refusal),
            R::VolumeRevert { volume, snapshot, force } => self.volume_revert(&volume, &snapshot, force),
            R::VolumeClone { source, names, pool } => self.volume_clone(&source, names, pool.as_ref()),
            R::Attach { name, gateway, mode, read_only, policy } => {
                self.attach(&name, gateway, mode, read_only, *policy)
            }
            R::AttachmentSetPolicy { name, attachment, policy } => {
                self.attachment_set_policy(&name, attachment, *policy)
            }
            R::VolumeSetQos { names, qos } => self.volume_set_qos(&names, &qos),
            R::Detach { name, gateway } => self.detach(&name, gateway.as_deref()),
            R::MoveAttachment { name, from, to } => self.move_attachment(&name, &from, to),
            R::OverwriteBegin { name, gateway } => self.overwrite_begin(&name, &gateway),
            R::OpenAttachment { name, gateway, boot } => self.open_attachment(&name, &gateway, boot),
            R::RegisterGateway { gateway, boot, nbd_address, nbd_socket } => {
                self.register_gateway(gateway, boot, nbd_address, nbd_socket)
            }
            R::GatewayRemove { gateway } => self.gateway_remove(&gateway),
            R::OsdCreate { host } => self.osd_create(host),
            R::OsdRegister { osd, boot, address, host, capacity } => {
                self.osd_register(OsdProcess { osd, boot, address, host, capacity })
            }
            R::OsdResync { osd, pg } => self.osd_resync(osd, pg),
            R::OsdStopping { osd, boot } => self.osd_stopping(osd, boot),
            R::PgChange { pg, epoch, from, change } => self.pg_change(pg, epoch, from, change),
            R::BarrierPassed { barrier, pgs } => self.barrier_passed(barrier, &pgs),
            R::Passed(report) => self.passed(&report),
            R::CopyOffer(offer) => self.copy_offer(&offer),
            R::ScrubStart { target, deep } => self.scrub_start(&target, deep),
            R::ScrubCancel { target } => self.scrub_cancel(&target),
            R::ScrubDone { pg, epoch, from, report } => self.scrub_done(pg, epoch, from, report),
            R::ScrubProgress { pg, epoch, from, cursor } => self.scrub_progress(pg, epoch, from, cursor),
            R::MirrorChange(change) => self.mirror_change(*change),
            R::MirrorContact { peer, contact } => self.mirror_contact(&peer, *contact),
            R::RecordsChange(change) => self.records_change(*change),
            _ if request.properties().handling == Handling::Logged => Err(invalid("the request has no handler")),
            _ => self.query(&request).unwrap_or_else(|| self.unchanged()),
        }
    }

    /// The answer to a request that changes nothing: the reads, and an [`ControlRequest::OpenAttachment`] that only asks
    /// again. `None` where the request has to go through the log.
    pub fn query(&self, request: &ControlRequest) -> Option<Result<ControlReply, ControlError>> {
        use ControlRequest as R;
        Some(match request {
            R::PoolList => {
                Ok(ControlReply::Pools(self.placement.pools().values().map(|p| p.value.info.clone()).collect()))
            }
            R::VolumeList => Ok(ControlReply::Volumes(self.listed_volumes().map(|v| self.volume_info(v)).collect())),
            R::ListPage(query) => self.list_page(query),
            R::VolumeShow { name } => self.volume(name).map(|v| ControlReply::Volume(self.volume_info(v))),
            R::SnapshotList { volume } => self.snapshot_list(volume.as_ref()),
            R::SnapshotShow { volume, name } => self.snapshot_show(volume, name),
            R::SnapshotGroupList => self.snapshot_group_list(),
            R::SnapshotGroupShow { name } => self.snapshot_group_show(name),
            R::ScheduledList { schedule, volumes } => self.scheduled_list(*schedule, volumes.as_deref()),
            R::LockList { volume, after } => self.lock_list(volume.as_ref(), *after),
            R::SourceList => self.source_list(),
            R::BinList => self.bin_list(),
            R::AuditList { after } => self.audit_list(*after),
            R::EventList { cursor, limit } => self.event_list(*cursor, *limit),
            R::MdsBackup => Ok(ControlReply::MdsBackup(self.encode())),
            R::WipeList => self.wipe_list(),
            R::AttachmentList { gateway } => Ok(ControlReply::Attachments(self.attachment_list(gateway.as_deref()))),
            R::ViewSince { revision } => Ok(ControlReply::View(Box::new(self.view_since(*revision)))),
            R::SessionGrant { name, session } => self.session_grant(name, *session),
            R::BaseGrant { volume, layer } => self.base_grant(*volume, *layer),
            R::LayersGrant { volume, snapshot } => self.layers_grant(*volume, *snapshot, LayerId(0)),
            R::ChangesGrant { volume, snapshot, above } => self.layers_grant(*volume, *snapshot, *above),
            R::SnapshotGrant { volume, snapshot } => self.snapshot_grant(*volume, *snapshot),
            R::MirrorList(query) => self.mirror_list(query),
            R::ScrubCursor { pg } => Ok(ControlReply::ScrubCursor(*pg, self.scrub_cursor(*pg).cloned().map(Box::new))),
            R::EpochConfirm { pg, epoch } => self.config_at(*pg, *epoch).and_then(|_| self.unchanged()),
            R::CapabilityKeys => self.capability_keys(),
            R::JobList => self.job_list(),
            R::RecoveryStatus => self.recovery_status(),
            R::JobGrant { job, session } => self.job_grant(*job, *session),
            // Which one is to be had the leader says, by what it has heard of workers (node/work.rs).
            R::JobTake { .. } => Ok(ControlReply::JobTaken(None)),
            R::RecordsSince { revision, whole_at } => self.records_since(*revision, *whole_at),
            R::LocalPools => Ok(ControlReply::LocalPools(self.local_pools())),
            R::LayerVolumes { layers } => self.layer_volumes(layers),
            R::PoolPlan { name, change } => self.pool_plan(name, change),
            R::MovePlan { suppose } => self.move_plan(suppose),
            R::RecordsOf { prefix, after } => self.records_of(prefix, after.as_ref()),
            R::Encryption(request) => return self.query_encryption(request),
            R::OpenAttachment { name, gateway, boot } => return self.opened_before(name, gateway, *boot),
            _ => return None,
        })
    }

    /// What changed after `revision`; everything for revision 0.
    pub fn view_since(&self, revision: Revision) -> ClusterView {
        ClusterView {
            cluster: self.cluster,
            revision: self.view_revision,
            data_path: self.data_path_since(revision),
            osds: changed(self.placement.osds(), revision, |o| o.info.clone()),
            pools: changed(self.placement.pools(), revision, |p| p.info.clone()),
            pgs: self.placement.pgs().since(revision),
            barriers: self.volumes.barriers().values().map(|barrier| self.with_lineage(barrier)).collect(),
            merges: self.merges_in_view(),
            scrubs: self.placement.scrub_changes(revision),
            reservations: self.reservations_since(revision),
            wipes: self.wished_wipes(),
            wipe_freed: self.wipe_freed_since(revision),
            splits: self.splits_since(revision),
            terms_revision: self.terms_revision(),
            shares: self.shares_since(revision),
            codings: self.codings_since(revision),
            layout: self.layout_since(revision),
            turnovers: self.turnovers_since(revision),
        }
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The Raft index of the last command applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The revision of the view: rises when an OSD, a pool, a PG, a barrier, a merge, a scrub or a wipe changes.
    pub fn view_revision(&self) -> Revision {
        self.view_revision
    }

    /// The revision of the command being applied, for what it changes in the view.
    fn touch_view(&mut self) -> Revision {
        self.view_revision = Revision(self.applied);
        self.view_revision
    }

    /// The command took effect.
    fn done(&self) -> Outcome {
        Ok(ControlReply::Done { revision: Revision(self.applied) })
    }

    /// There was nothing to do. The revision is one that a watcher surely reaches.
    fn unchanged(&self) -> Outcome {
        Ok(ControlReply::Done { revision: self.view_revision })
    }
}

/// The finalizer of splitmix64 (Steele, Lea, Flood 2014).
pub(crate) fn mix(seed: u64) -> u64 {
    let mut x = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

fn changed<K: Ord + Copy, T, V>(
    from: &BTreeMap<K, Revised<T>>,
    revision: Revision,
    show: impl Fn(&T) -> V,
) -> BTreeMap<K, V> {
    from.iter().filter(|(_, r)| r.modified > revision).map(|(k, r)| (*k, show(&r.value))).collect()
}

fn invalid(text: impl Into<String>) -> ControlError {
    ControlError::Invalid(text.into())
}

fn unavailable(text: impl Into<String>) -> ControlError {
    ControlError::Unavailable(text.into())
}

fn limit(text: impl Into<String>) -> ControlError {
    ControlError::Limit(text.into())
}

fn wrong_state(text: impl Into<String>) -> ControlError {
    ControlError::WrongState(text.into())
}

fn not_found(what: &str, name: impl ToString) -> ControlError {
    ControlError::NotFound { what: what.to_owned(), name: name.to_string() }
}

fn exists(what: &str, name: impl ToString) -> ControlError {
    ControlError::Exists { what: what.to_owned(), name: name.to_string() }
}

/// Free text that is kept in the state is bounded and printable.
pub(crate) fn check_text(what: &str, text: &str, empty_allowed: bool) -> Result<(), ControlError> {
    const BYTES_MAX: usize = 255;
    if text.is_empty() && !empty_allowed {
        return Err(invalid(format!("{what} must not be empty")));
    }
    if text.len() > BYTES_MAX {
        return Err(invalid(format!("{what} has {} bytes; at most {BYTES_MAX} are allowed", text.len())));
    }
    if text.chars().any(char::is_control) {
        return Err(invalid(format!("{what} {text:?} has control characters")));
    }
    Ok(())
}
