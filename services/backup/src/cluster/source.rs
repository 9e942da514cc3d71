//! Chooses, takes and holds the snapshot that a backup reads.

use super::{Backups, refusal};
use crate::{BackupError, Task, now};
use ashlar_ops::WaitError;
use ashlar_ops::snapshot::WaitOptions;
use ashlar_types::Name;
use ashlar_types::control::{ControlError, ControlRequest, DiskMode, SnapshotInfo, VolumeInfo};
use ashlar_types::mirror::{Mirror, MirrorList, MirrorQuery, MirrorRole, PointId};
use std::convert::Infallible;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(50);
/// No snapshot can be taken while the cluster replaces a failed OSD.
const RETRY_FOR: Duration = Duration::from_secs(10);
const BARRIER_TIMEOUT: Duration = Duration::from_secs(120);
const HOLD: Duration = Duration::from_secs(120);

pub(super) enum Source {
    /// The backup takes its own snapshot.
    Volume,
    Snapshot(Name),
    Point(PointId),
}

impl Backups {
    /// Holds the source if it is a mirror's point.
    pub(super) async fn source(&self, volume: &VolumeInfo, snapshot: Option<&Name>) -> Result<Source, BackupError> {
        let refused = |why: &str| Err(BackupError::Refused(why.to_owned()));
        let started = Instant::now();
        while let Some(mirror) = self.mirror(volume).await? {
            let point = match snapshot {
                Some(name) => mirror.points.iter().find(|point| point.id.snapshot() == *name),
                None if mirror.role == MirrorRole::Primary => None,
                None if mirror.points.is_empty() => return refused("it is a replica whose first copy is not complete"),
                None => mirror.newest(),
            };
            let Some(point) = point else { break };
            let held =
                ashlar_ops::point::hold(&self.control, mirror.id, point.id, HOLD).await.map_err(BackupError::from);
            // A newer point may have just replaced it.
            if !matches!(refusal(&held), Some(ControlError::NotFound { .. })) || started.elapsed() > RETRY_FOR {
                return held.map(|()| Source::Point(point.id));
            }
        }
        match snapshot {
            Some(name) => Ok(Source::Snapshot(name.clone())),
            None if ashlar_ops::is_overwritten(&self.control, volume).await? => {
                refused("it holds an unfinished restore or import")
            }
            None if volume.disk_mode == DiskMode::IndependentNonpersistent => refused(
                "a non-persistent disk cannot be snapshotted; back up an existing snapshot, or change its disk mode",
            ),
            None => Ok(Source::Volume),
        }
    }

    pub(super) async fn mirror(&self, volume: &VolumeInfo) -> Result<Option<Mirror>, BackupError> {
        let query = MirrorQuery { name: Some(volume.name.clone()), ..MirrorQuery::default() };
        let list: MirrorList = self.call(ControlRequest::MirrorList(Box::new(query))).await?;
        Ok(list.mirrors.into_iter().find(|mirror| mirror.members.iter().any(|member| member.volume == Some(volume.id))))
    }

    pub(super) async fn keep_holding(&self, volume: &VolumeInfo, source: &Source) -> Infallible {
        let Source::Point(point) = source else { std::future::pending().await };
        loop {
            tokio::time::sleep(HOLD / 4).await;
            // A migration gives the volume another id.
            let renewed = async { self.source(&self.volume(&volume.name).await?, Some(&point.snapshot())).await };
            if let Err(error) = renewed.await {
                tracing::warn!(volume = %volume.name, %error, "cannot renew the hold on the point that a backup reads");
            }
        }
    }

    pub(super) async fn take_snapshot(&self, volume: &Name, name: &Name, task: &Task) -> Result<(), BackupError> {
        let started = Instant::now();
        loop {
            let (volume, name) = (volume.clone(), name.clone());
            let taken =
                self.request(ControlRequest::SnapshotCreate { volume, name, taken_at: now(), thin: false }).await;
            match refusal(&taken) {
                Some(ControlError::Unavailable(_)) if started.elapsed() < RETRY_FOR && !task.is_cancelled() => {}
                _ => return taken.map(drop),
            }
            tokio::time::sleep(POLL * 10).await;
        }
    }

    pub(super) async fn available_snapshot(&self, volume: &Name, name: &Name) -> Result<SnapshotInfo, BackupError> {
        let (options, seconds) = (WaitOptions::every(POLL).within(BARRIER_TIMEOUT), BARRIER_TIMEOUT.as_secs());
        ashlar_ops::snapshot::wait(&self.control, volume, name, options).await.map_err(|error| match error {
            WaitError::Control(error) => error.into(),
            WaitError::TimedOut { .. } => {
                BackupError::Refused(format!("its snapshot is not available after {seconds} s; see `ashlar status`"))
            }
        })
    }
}
