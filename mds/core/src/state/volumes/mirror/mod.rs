//! Mirrors to other clusters. The rules M1 to M9 are in docs/internals/mirroring.md.
//!
//! A handler edits a copy of the mirror, which is stored only if it succeeds. It checks everything before it changes a
//! volume (S3).

mod backlog;
mod deferred;
mod idle;
mod lifecycle;
mod list;
mod members;
mod points;
mod receive;
mod restore;
mod roles;
mod settings;

pub(crate) use idle::UnsentLayers;

use crate::state::{ClusterState, Outcome, invalid, not_found, wrong_state};
use ashlar_types::control::ControlError;
use ashlar_types::mirror::{Link, Mirror, MirrorAction, MirrorChange, MirrorId, MirrorQuery, MirrorRole, PointId};
use ashlar_types::records::{Condition, RecordKey};
use ashlar_types::{LayerId, Name, Revision, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const TROUBLE_BYTES_MAX: usize = 2048;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Mirrors {
    by_id: BTreeMap<MirrorId, Mirror>,
    of_volume: BTreeMap<VolumeId, MirrorId>,
    /// The primaries that have had a writer, a new size or a revert since their newest point, or that have no point.
    writable: BTreeSet<MirrorId>,
    /// The points that this side took and that late writes may still enter. Complete ones are removed lazily.
    unsettled: BTreeMap<MirrorId, Vec<PointId>>,
    links: BTreeMap<Name, Link>,
    /// The layers that are not merged yet when their points are deleted, in ascending order.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    deferred: BTreeMap<VolumeId, Vec<LayerId>>,
}

impl Mirrors {
    fn member_count(&self) -> usize {
        self.by_id.values().map(|mirror| mirror.members.len()).sum()
    }
}

type Checked = Result<(), ControlError>;

impl ClusterState {
    pub(in crate::state) fn mirror_change(&mut self, change: MirrorChange) -> Outcome {
        let MirrorChange { id, name, expected, at, action } = change;
        let stored = self.volumes.mirrors.by_id.get(&id);
        if let Some(revision) = expected
            && stored.map(|mirror| mirror.revision).unwrap_or_default() != revision
        {
            let key = RecordKey::new(&format!("mirror/{id}")).expect("short and printable");
            return Err(ControlError::Conflict(Condition::At { key, revision }));
        }
        let changed = match action {
            MirrorAction::Enable { peer, volumes, settings } => {
                let mirror = self.new_mirror(id, name, peer, volumes, settings, at)?;
                Some(self.enable_mirror(mirror)?)
            }
            MirrorAction::Adopt { peer, volumes, settings } => {
                Some(self.new_mirror(id, name, peer, volumes, settings, at)?)
            }
            action => {
                let mirror = stored.cloned().ok_or_else(|| not_found("mirror", name))?;
                self.act_on_mirror(mirror, at, action)?
            }
        };
        match changed {
            Some(mirror) => self.store_mirror(mirror),
            None => self.forget_mirror(id),
        }
        self.mirror_list(&MirrorQuery { id: Some(id), ..MirrorQuery::default() })
    }

    /// Returns `None` if the mirror is gone.
    fn act_on_mirror(
        &mut self,
        mut mirror: Mirror,
        at: u64,
        action: MirrorAction,
    ) -> Result<Option<Mirror>, ControlError> {
        use MirrorAction as A;
        match action {
            A::Enable { .. } | A::Adopt { .. } => unreachable!("these create a mirror"),
            A::Disable { delete_replica } => return self.disable_mirror(mirror, delete_replica, at),
            A::DeleteReplica => return self.delete_replica(mirror, at).map(|()| None),
            A::Set { rpo_seconds, keep, pool } => lifecycle::edit_settings(&mut mirror, |settings| {
                settings.rpo_seconds = rpo_seconds.unwrap_or(settings.rpo_seconds);
                settings.keep = keep.unwrap_or(settings.keep);
                settings.pool = pool.or(settings.pool.take());
            })?,
            A::Note { key, value } => lifecycle::edit_settings(&mut mirror, |settings| {
                settings.notes.remove(&key);
                settings.notes.extend(value.map(|value| (key, value)));
            })?,
            A::Sync => {
                check_primary(&mirror, "request a point of")?;
                mirror.wants_point = true;
            }
            A::Demote { point, hand_over, force } => self.demote(&mut mirror, point, at, hand_over, force)?,
            A::Promote { force, point } => self.promote(&mut mirror, force, point, at)?,
            A::Claim { until } => roles::claim(&mut mirror, until)?,
            A::Resync(how) => roles::resync(&mut mirror, how)?,
            A::Hold { point, until } => points::hold(&mut mirror, point, at, until)?,
            A::Observe { view, settings } => self.observe_peer(&mut mirror, view, settings, at)?,
            A::Configure { labels, settings } => self.configure_replica(&mut mirror, labels, settings)?,
            A::Add { volume, point } => self.add_member(&mut mirror, volume, point, at)?,
            A::Follow { members, pool } => self.follow_members(&mut mirror, members, pool.as_ref(), at)?,
            A::Take { point } => {
                if !mirror.wants_point {
                    self.check_merge_backlog(&mirror, at)?;
                }
                self.take_point(&mut mirror, point, at)?;
            }
            A::Begin { new, worker } => self.begin_transfer(&mut mirror, new, worker, at)?,
            A::Progress { worker, cursor, traffic } => receive::progress(&mut mirror, &worker, cursor, traffic)?,
            A::Commit { worker, traffic } => self.commit_transfer(&mut mirror, &worker, traffic, at)?,
            A::Discard { worker, traffic } => self.discard_transfer(&mut mirror, &worker, traffic)?,
            A::Skip { point } => self.skip_point(&mut mirror, point, at)?,
            A::Trouble { text } => {
                check_trouble(text.as_deref())?;
                mirror.trouble = text;
            }
        }
        self.abort_outdated_transfer(&mut mirror);
        Ok(Some(mirror))
    }

    fn store_mirror(&mut self, mut mirror: Mirror) {
        if mirror.role != MirrorRole::Replica {
            self.stop_staging(mirror.id);
        }
        mirror.revision = Revision(self.applied);
        mirror.kept = self.existing_kept(&mirror);
        self.read_member_settings(&mut mirror);
        self.volumes.mirrors.of_volume.extend(volumes_of(&mirror).map(|volume| (volume, mirror.id)));
        let link = || Link { peer: mirror.peer.clone(), reached_at: None, trouble: None };
        self.volumes.mirrors.links.entry(mirror.peer.clone()).or_insert_with(link);
        self.volumes.mirrors.by_id.insert(mirror.id, mirror);
    }

    fn forget_mirror(&mut self, id: MirrorId) {
        self.stop_staging(id);
        let Some(mirror) = self.volumes.mirrors.by_id.remove(&id) else { return };
        self.volumes.mirrors.writable.remove(&id);
        self.volumes.mirrors.unsettled.remove(&id);
        for volume in volumes_of(&mirror) {
            self.volumes.mirrors.of_volume.remove(&volume);
        }
        if !self.volumes.mirrors.by_id.values().any(|other| other.peer == mirror.peer) {
            self.volumes.mirrors.links.remove(&mirror.peer);
        }
    }

    pub fn mirror(&self, id: MirrorId) -> Option<&Mirror> {
        self.volumes.mirrors.by_id.get(&id)
    }

    pub fn mirrors(&self) -> impl Iterator<Item = &Mirror> {
        self.volumes.mirrors.by_id.values()
    }

    pub(super) fn mirror_of(&self, volume: VolumeId) -> Option<&Mirror> {
        self.mirror(*self.volumes.mirrors.of_volume.get(&volume)?)
    }

    pub(super) fn is_mirror_replica(&self, volume: VolumeId) -> bool {
        self.mirror_of(volume).is_some_and(|mirror| mirror.role == MirrorRole::Replica)
    }

    pub(super) fn is_mirrored(&self, volume: VolumeId) -> bool {
        self.mirror_of(volume).is_some()
    }

    /// Whether the volume is a mirror's primary, or has no mirror.
    pub(in crate::state) fn takes_writes(&self, volume: VolumeId) -> bool {
        self.mirror_of(volume).is_none_or(|mirror| mirror.role == MirrorRole::Primary)
    }

    /// Notes that a primary may no longer equal its newest point (M5).
    pub(super) fn mark_mirror_writable(&mut self, volume: VolumeId) {
        let primary = self.mirror_of(volume).filter(|mirror| mirror.role == MirrorRole::Primary);
        if let Some(id) = primary.map(|mirror| mirror.id) {
            self.volumes.mirrors.writable.insert(id);
        }
    }

    /// Whether the volume's top layer may hold a partial transfer.
    pub(super) fn is_receiving(&self, volume: VolumeId) -> bool {
        self.mirror_of(volume).and_then(|mirror| mirror.incoming.as_ref()).is_some_and(|it| !it.is_discarded)
    }

    /// The volume has migrated with its points, and has a new id.
    pub(super) fn move_mirror_member(&mut self, from: VolumeId, to: VolumeId) {
        let Some(mut mirror) = self.mirror_of(from).cloned() else { return };
        self.volumes.mirrors.of_volume.remove(&from);
        mirror.members.iter_mut().filter(|it| it.volume == Some(from)).for_each(|it| it.volume = Some(to));
        self.store_mirror(mirror);
    }

    /// Call this before the stored mirror is removed, or replaced by one that is not a replica.
    fn stop_staging(&mut self, id: MirrorId) {
        let replica = self.mirror(id).filter(|mirror| mirror.role == MirrorRole::Replica);
        for volume in replica.into_iter().flat_map(volumes_of).collect::<Vec<_>>() {
            self.renew_lineage(volume);
        }
    }

    pub(in crate::state) fn assert_mirrors(&self) {
        let members = self.mirrors().flat_map(|mirror| volumes_of(mirror).map(|volume| (volume, mirror.id)));
        assert_eq!(
            members.collect::<BTreeMap<_, _>>(),
            self.volumes.mirrors.of_volume,
            "the index of mirrored volumes"
        );
        for mirror in self.mirrors() {
            let is_primary = mirror.role == MirrorRole::Primary;
            let worker = mirror.incoming.as_ref().map(|incoming| &incoming.worker);
            assert!(worker.is_none() || mirror.role == MirrorRole::Replica, "only a replica receives");
            let counts: Vec<usize> = mirror.points.iter().map(|point| point.sizes.len()).collect();
            let lacks_member =
                mirror.role.is_source() && counts.last().is_some_and(|last| *last < mirror.members.len());
            assert!(counts.is_sorted() && !lacks_member, "M9: the points of {} only gain members", mirror.name);
            for (index, volume) in volumes_of(mirror).map(|id| &self.volumes.table[&id]).enumerate() {
                assert!(
                    self.is_listed(volume) && !self.backing_of(volume).floor.closed,
                    "a mirrored volume is not deleted"
                );
                assert!(is_primary || volume.own_attachments().all(|a| Some(&a.gateway) == worker), "M1");
                let has_writer = is_primary && volume.own_attachments().any(|a| !a.read_only);
                assert!(!has_writer || self.volumes.mirrors.writable.contains(&mirror.id), "M5: a writer is noted");
                let snapshots: Vec<_> = mirror.points.iter().map(|p| volume.snapshots.get(&p.id.snapshot())).collect();
                let is_covered = counts.iter().map(|count| index < *count);
                assert!(is_covered.eq(snapshots.iter().map(Option::is_some)), "M9: the points of {}", volume.name);
                let layers: Vec<_> = snapshots.into_iter().flatten().map(|snapshot| snapshot.layer).collect();
                let descends = layers
                    .windows(2)
                    .all(|pair| self.joined_chain(self.backing_of(volume), pair[1]).any(|it| it == pair[0]));
                assert!(
                    descends || self.rules().reverts_mirrored_volumes(),
                    "M3: only a revert branches the points of {}",
                    mirror.name
                );
            }
        }
    }
}

fn volumes_of(mirror: &Mirror) -> impl Iterator<Item = VolumeId> + '_ {
    mirror.members.iter().filter_map(|member| member.volume)
}

fn check_primary(mirror: &Mirror, verb: &str) -> Checked {
    if mirror.role == MirrorRole::Primary {
        return Ok(());
    }
    let (name, role) = (&mirror.name, mirror.role.word());
    Err(wrong_state(format!("cannot {verb} mirror {name}: this side's role is {role}; do that on the primary")))
}

fn check_trouble(text: Option<&str>) -> Checked {
    if text.is_some_and(|text| text.len() > TROUBLE_BYTES_MAX || text.chars().any(char::is_control)) {
        return Err(invalid(format!("an error text must be one line of at most {TROUBLE_BYTES_MAX} bytes")));
    }
    Ok(())
}
