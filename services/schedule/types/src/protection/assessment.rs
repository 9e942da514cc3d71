//! Compares what protects each volume now with what did before.

use super::{Cover, ENTRY_PREFIX, Entry, Gone, StoredEntry, Summary, TenantBackup};
use crate::{Action, Failure, KEY_PREFIX, Schedule, Target};
use ashlar_types::control::{DiskMode, SnapshotInfo, SnapshotState, VolumeInfo, VolumeState};
use ashlar_types::lock::{Lock, LockedSnapshot};
use ashlar_types::mirror::{Mirror, MirrorRole};
use ashlar_types::records::Record;
use ashlar_types::source::Importing;
use ashlar_types::{Name, Revision, StableId, VolumeId};
use serde::Serialize;
use std::collections::BTreeMap;

/// The time that an operator has to replace a schedule or a mirror, before its end is reported.
const REPLACEMENT_SECONDS: u64 = 3600;
const LOSSES_NAMED: usize = 3;

/// What an assessment is made from. Read the records before the volumes, or a new volume's entry would look obsolete.
#[derive(Debug, Default)]
pub struct Facts {
    pub volumes: Vec<VolumeInfo>,
    pub mirrors: Vec<Mirror>,
    /// These three change no entry and no summary, so only lists need them.
    pub snapshots: Vec<SnapshotInfo>,
    pub locks: Vec<LockedSnapshot>,
    pub imports: Vec<Importing>,
    pub entries: BTreeMap<StableId, StoredEntry>,
    pub summary: Summary,
    /// 0 if no summary is stored.
    pub summary_revision: Revision,
    schedules: Vec<Schedule>,
    /// The newest of each volume, by its id in the volume API.
    tenant_backups: BTreeMap<String, u64>,
}

/// In the order of lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    Lost,
    /// The volume has no copy of any kind.
    None,
    /// It has a copy, but nothing makes new ones.
    Manual,
    Protected,
}

impl Standing {
    pub fn word(self) -> &'static str {
        match self {
            Standing::Lost => "lost",
            Standing::None => "none",
            Standing::Manual => "manual",
            Standing::Protected => "protected",
        }
    }
}

/// The field names are the JSON keys of `ashlar protection`. The time of a copy is that of its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Coverage {
    pub name: Name,
    pub pool: Name,
    pub state: Standing,
    pub snapshot_at: Option<u64>,
    pub backup_at: Option<u64>,
    pub verified_backup_at: Option<u64>,
    /// When that backup was last verified.
    pub verified_at: Option<u64>,
    /// The newest point that the replica has.
    pub mirror_point_at: Option<u64>,
    /// Those that cover the volume and are not paused.
    pub schedules: Vec<Name>,
    pub mirror_peer: Option<Name>,
    pub losses: Vec<String>,
    /// Of the snapshots' locks, the one that ends last.
    pub snapshot_lock: Option<Lock>,
    /// Likewise of the backups.
    pub backup_lock: Option<Lock>,
    /// The source of an importing volume, which alone has the data that is not copied yet.
    pub source: Option<String>,
}

#[derive(Debug)]
pub struct Assessed {
    pub stable_id: StableId,
    pub coverage: Coverage,
    /// As it should be stored now.
    pub entry: Entry,
}

#[derive(Debug, Default)]
pub struct Assessment {
    /// By standing, and then by name.
    pub volumes: Vec<Assessed>,
    pub summary: Summary,
}

/// What the facts say about one volume.
#[derive(Default)]
struct Present<'a> {
    schedules: Vec<&'a Schedule>,
    mirror: Option<&'a Mirror>,
    snapshot_at: Option<u64>,
    snapshot_lock: Option<Lock>,
    source: Option<&'a String>,
    /// A schedule of the volume that had this one's name, and that volume's new name.
    predecessor: Option<(&'a Name, &'a Name)>,
}

struct Loss {
    reason: String,
    is_reported: bool,
}

impl Facts {
    /// The records that entries and the summary depend on.
    pub const PREFIXES: [&str; 2] = [KEY_PREFIX, ENTRY_PREFIX];
    /// The records that a list needs.
    pub const LIST_PREFIXES: [&str; 3] = [KEY_PREFIX, ENTRY_PREFIX, TenantBackup::PREFIX];

    pub fn add_record(&mut self, record: &Record) {
        if let Some(stored) = StoredEntry::from_record(record) {
            self.entries.insert(stored.volume, stored);
        } else if let Some(summary) = Summary::from_record(record) {
            (self.summary, self.summary_revision) = (summary, record.revision);
        } else if !record.key.as_str().starts_with(TenantBackup::PREFIX) {
            self.schedules.extend(Schedule::from_record(record).filter(|schedule| !schedule.is_tiering()));
        } else if let Some(backup) = TenantBackup::from_record(record) {
            let newest = self.tenant_backups.entry(backup.volume_id).or_default();
            *newest = (*newest).max(backup.data_at);
        }
    }

    pub fn assess(&self, now: u64) -> Assessment {
        let mut assessment = Assessment::default();
        let mut present = self.present(&mut assessment.summary);
        let summary = &mut assessment.summary;
        for volume in self.volumes.iter().filter(|volume| volume.state != VolumeState::Deleting) {
            let present = present.remove(&volume.id).unwrap_or_default();
            let mut entry =
                self.entries.get(&volume.stable_id()).map(|stored| stored.entry.clone()).unwrap_or_default();
            let losses = self.compare(volume, &present, &mut entry, now);
            if let Some(loss) = losses.iter().find(|loss| loss.is_reported) {
                summary.reported += 1;
                if summary.losses.len() < LOSSES_NAMED {
                    summary.losses.push(Failure { subject: volume.name.to_string(), reason: loss.reason.clone() });
                }
            }
            let coverage = self.describe(volume, &present, &entry, losses, now);
            summary.covered += u64::from(present.is_covered());
            summary.with_backup += u64::from(entry.backup_at.is_some() && entry.gone.is_none());
            summary.with_verified_backup += u64::from(coverage.verified_at.is_some());
            summary.with_mirror_point += u64::from(coverage.mirror_point_at.is_some());
            summary.lost += u64::from(coverage.state == Standing::Lost);
            assessment.volumes.push(Assessed { stable_id: volume.stable_id(), coverage, entry });
        }
        assessment
            .volumes
            .sort_by(|a, b| (a.coverage.state, &a.coverage.name).cmp(&(b.coverage.state, &b.coverage.name)));
        assessment
    }

    /// By the volumes' present ids. Also adds the ineffective schedules to the summary.
    fn present(&self, summary: &mut Summary) -> BTreeMap<VolumeId, Present<'_>> {
        let mut all: BTreeMap<VolumeId, Present<'_>> = BTreeMap::new();
        for mirror in self.mirrors.iter().filter(|mirror| mirror.role != MirrorRole::Ended) {
            for volume in mirror.members.iter().filter_map(|member| member.volume) {
                all.entry(volume).or_default().mirror = Some(mirror);
            }
        }
        for snapshot in self.snapshots.iter().filter(|snapshot| snapshot.state == SnapshotState::Available) {
            let (present, name) = (all.entry(snapshot.volume).or_default(), snapshot.name.as_str());
            // These have columns of their own, and are deleted without notice.
            let is_internal =
                name.starts_with("backup-base-") || (present.mirror.is_some() && name.starts_with("mirror-"));
            if !is_internal {
                present.snapshot_at = present.snapshot_at.max(Some(snapshot.taken_at));
            }
        }
        let ids: BTreeMap<StableId, VolumeId> = self.volumes.iter().map(|it| (it.stable_id(), it.id)).collect();
        for locked in &self.locks {
            let Some(present) = ids.get(&locked.volume).map(|id| all.entry(*id).or_default()) else { continue };
            let locks = present.snapshot_lock.into_iter().chain([locked.lock]);
            present.snapshot_lock = locks.max_by_key(|lock| (lock.until, lock.mode));
        }
        for import in &self.imports {
            if let Some(id) = ids.get(&import.volume) {
                all.entry(*id).or_default().source = Some(&import.source);
            }
        }
        for schedule in self.schedules.iter().filter(|schedule| !schedule.policy.paused) {
            let target = &schedule.target;
            for volume in target.covered(&self.volumes).into_iter().filter(|volume| target.takes(volume.disk_mode)) {
                all.entry(volume.id).or_default().schedules.push(schedule);
            }
            for (followed, successor) in target.replaced(&self.volumes) {
                all.entry(successor.id).or_default().predecessor = Some((&schedule.name, &followed.name));
            }
            if let Some(flaw) = target.flaws(&self.volumes).into_iter().next() {
                summary.ineffective.insert(schedule.name.clone(), flaw);
            }
        }
        all
    }

    /// Brings the entry up to date, and returns what the volume has lost.
    fn compare(&self, volume: &VolumeInfo, present: &Present<'_>, entry: &mut Entry, now: u64) -> Vec<Loss> {
        let mut losses = Vec::new();
        match entry.gone {
            Some(Gone::Repository) => losses.push(Loss::sudden(
                "the backup repository is missing or was replaced, or its passphrase or key is missing or wrong",
            )),
            Some(Gone::Backups) => losses.push(Loss::sudden("its backups are gone from the repository, or unreadable")),
            None if entry.damaged_at.is_some() => losses.push(Loss::sudden("a backup has failed its verification")),
            None => {}
        }
        if let Some(loss) = entry.tenant_loss.filter(|loss| !loss.is_accepted) {
            losses.push(Loss::sudden(&format!("the repository lacks {} of its tenant's backups", loss.count)));
        }
        if present.mirror.is_some_and(|mirror| mirror.role != MirrorRole::Primary) {
            // The primary's site protects the data.
            (entry.snapshot_schedule, entry.backup_schedule, entry.mirror) = (None, None, None);
            return losses;
        }
        let covers = [(Action::Snapshot, &mut entry.snapshot_schedule), (Action::Backup, &mut entry.backup_schedule)];
        for (action, cover) in covers {
            let current = present.schedules.iter().find(|schedule| schedule.policy.action == action);
            if let Some((name, ended_at)) = follow(cover, current.map(|schedule| &schedule.name), now) {
                let (why, is_deliberate) = self.explain(&name, volume);
                let is_reported = !is_deliberate || now.saturating_sub(ended_at) >= REPLACEMENT_SECONDS;
                losses.push(Loss { reason: format!("{} schedule {name} {why}", action.word()), is_reported });
            }
        }
        // A tenant ends a mirror by choosing another volume type, which is no concern of the operator.
        let peer = present.mirror.filter(|_| volume.owner.is_none()).map(|mirror| &mirror.peer);
        if let Some((peer, ended_at)) = follow(&mut entry.mirror, peer, now) {
            let is_reported = now.saturating_sub(ended_at) >= REPLACEMENT_SECONDS;
            losses.push(Loss { reason: format!("it is no longer mirrored to {peer}"), is_reported });
        }
        if let Some((schedule, followed)) = present.predecessor {
            // The schedule is reported instead.
            let reason = format!("schedule {schedule} follows {followed}, which had this name before");
            losses.push(Loss { reason, is_reported: false });
        }
        losses
    }

    /// Why a schedule no longer covers a volume, and whether that takes a command that names the schedule.
    fn explain(&self, schedule: &Name, volume: &VolumeInfo) -> (&'static str, bool) {
        match self.schedules.iter().find(|candidate| candidate.name == *schedule) {
            None => ("was deleted", true),
            Some(schedule) if schedule.policy.paused => ("is paused", true),
            Some(_) if volume.disk_mode == DiskMode::IndependentNonpersistent => ("skips non-persistent disks", false),
            Some(schedule) => {
                ("no longer covers it", matches!(schedule.target, Target::Volumes { .. } | Target::Mirrored { .. }))
            }
        }
    }

    fn describe(
        &self,
        volume: &VolumeInfo,
        present: &Present<'_>,
        entry: &Entry,
        losses: Vec<Loss>,
        now: u64,
    ) -> Coverage {
        let of_tenant = volume.owner.as_ref().and_then(|owner| self.tenant_backups.get(&owner.id)).copied();
        let of_tenant = match entry.tenant_loss {
            Some(loss) if of_tenant <= Some(loss.missing_at) => loss.found_at.min(of_tenant),
            _ => of_tenant,
        };
        let backup_at = entry.backup_at.filter(|_| entry.gone.is_none()).max(of_tenant);
        let verified = entry.verified.filter(|_| entry.gone.is_none());
        let point = present.mirror.and_then(|mirror| match mirror.role {
            MirrorRole::Replica => mirror.newest(),
            _ => mirror.common_point(),
        });
        let state = match present.snapshot_at.is_some() || backup_at.is_some() || point.is_some() {
            _ if !losses.is_empty() => Standing::Lost,
            false => Standing::None,
            true if present.is_covered() => Standing::Protected,
            true => Standing::Manual,
        };
        Coverage {
            name: volume.name.clone(),
            pool: volume.pool_name.clone(),
            state,
            snapshot_at: present.snapshot_at,
            backup_at,
            verified_backup_at: verified.map(|verified| verified.data_at),
            verified_at: verified.map(|verified| verified.checked_at),
            mirror_point_at: point.map(|point| point.taken_at / 1000),
            schedules: present.schedules.iter().map(|schedule| schedule.name.clone()).collect(),
            mirror_peer: present.mirror.map(|mirror| mirror.peer.clone()),
            losses: losses.into_iter().map(|loss| loss.reason).collect(),
            snapshot_lock: present.snapshot_lock,
            backup_lock: entry.locked.map(|it| it.lock).filter(|lock| entry.gone.is_none() && now < lock.until),
            source: present.source.cloned(),
        }
    }
}

impl Present<'_> {
    fn is_covered(&self) -> bool {
        !self.schedules.is_empty() || self.mirror.is_some()
    }
}

impl Loss {
    fn sudden(reason: &str) -> Loss {
        Loss { reason: reason.to_owned(), is_reported: true }
    }
}

/// Records what covers a volume now. If nothing does any more, returns what did, and until when.
fn follow(cover: &mut Option<Cover>, current: Option<&Name>, now: u64) -> Option<(Name, u64)> {
    if let Some(name) = current {
        *cover = Some(Cover { name: name.clone(), ended_at: None });
        return None;
    }
    let cover = cover.as_mut()?;
    // A time in the future comes from a wrong clock, and must not put the warning off.
    let ended_at = cover.ended_at.filter(|at| *at <= now.saturating_add(REPLACEMENT_SECONDS)).unwrap_or(now);
    cover.ended_at = Some(ended_at);
    Some((cover.name.clone(), ended_at))
}
