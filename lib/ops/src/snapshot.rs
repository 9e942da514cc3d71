//! Waits until snapshots can no longer change, and reverts volumes to them.

use crate::{AttachmentError, WaitError, fence, iscsi};
use ashlar_types::control::{
    ControlReply, ControlRequest, Replacement, SnapshotGroupInfo, SnapshotInfo, SnapshotState, VolumeInfo,
};
use ashlar_types::daemon::LevelReport;
use ashlar_types::{Level, Name, VolumeId};
use ashlar_wire_control::{ControlClientError, FromReply, MetadataService};
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct WaitOptions {
    pub poll: Duration,
    pub timeout: Duration,
}

impl WaitOptions {
    /// Polls at this interval, without a timeout.
    pub const fn every(poll: Duration) -> WaitOptions {
        WaitOptions { poll, timeout: Duration::MAX }
    }

    pub const fn within(self, timeout: Duration) -> WaitOptions {
        WaitOptions { timeout, ..self }
    }
}

/// Returns the snapshot once it is available.
pub async fn wait(
    service: &dyn MetadataService,
    volume: &Name,
    name: &Name,
    options: WaitOptions,
) -> Result<SnapshotInfo, WaitError> {
    let show = ControlRequest::SnapshotShow { volume: volume.clone(), name: name.clone() };
    poll(service, show, options, |info: &SnapshotInfo| (info.state, vec![info.volume])).await
}

/// Returns the group once all its snapshots are available.
pub async fn wait_for_group(
    service: &dyn MetadataService,
    name: &Name,
    options: WaitOptions,
) -> Result<SnapshotGroupInfo, WaitError> {
    fn progress(group: &SnapshotGroupInfo) -> (SnapshotState, Vec<VolumeId>) {
        let creating = group.snapshots.iter().filter(|snapshot| snapshot.state == SnapshotState::Creating);
        (group.state, creating.map(|snapshot| snapshot.volume).collect())
    }
    poll(service, ControlRequest::SnapshotGroupShow { name: name.clone() }, options, progress).await
}

/// `progress` returns the state, and the volumes whose barriers it may be waiting for.
async fn poll<T: FromReply>(
    service: &dyn MetadataService,
    show: ControlRequest,
    options: WaitOptions,
    progress: fn(&T) -> (SnapshotState, Vec<VolumeId>),
) -> Result<T, WaitError> {
    let started = Instant::now();
    loop {
        let info = service.call(show.clone()).await?;
        let (state, volumes) = progress(&info);
        if state == SnapshotState::Available {
            return Ok(info);
        }
        if started.elapsed() >= options.timeout {
            // The caller must learn that the snapshot exists, even if the PGs cannot be listed.
            return Err(WaitError::TimedOut { pgs: fence::pending(service, &volumes).await.unwrap_or_default() });
        }
        tokio::time::sleep(options.poll).await;
    }
}

/// Takes an undo snapshot of a volume whose contents the caller is about to replace. Returns `None` if the cluster keeps
/// none. If the volume is attached, [`wait`] for the snapshot before changing anything.
pub async fn keep(
    service: &dyn MetadataService,
    volume: &Name,
    before: Replacement,
) -> Result<Option<SnapshotInfo>, ControlClientError> {
    if service.call::<LevelReport>(ControlRequest::LevelStatus).await?.cluster < Level::EIGHT {
        return Ok(None);
    }
    Ok(match service.request(ControlRequest::SnapshotKeep { volume: volume.clone(), before }).await? {
        ControlReply::Snapshot(kept) => Some(kept),
        _ => None,
    })
}

/// Reverts a volume. `force` ends its attachments and deletes its iSCSI target; follow it with [`fence::wait`].
pub async fn revert(
    service: &dyn MetadataService,
    volume: Name,
    snapshot: Name,
    force: bool,
) -> Result<VolumeInfo, AttachmentError> {
    // In one transaction with the target's deletion, the volume API would not learn of the volume's new size.
    let info = service.call(ControlRequest::VolumeRevert { volume, snapshot, force }).await?;
    if force {
        iscsi::delete_if_unattached(service, &info).await?;
    }
    Ok(info)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::control::ControlError;
    use ashlar_wire_control::ReplyFuture;

    struct WithoutView;

    impl MetadataService for WithoutView {
        fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
            Box::pin(std::future::ready(match request {
                ControlRequest::ViewSince { .. } => Err(ControlError::Busy.into()),
                _ => Ok(ControlReply::Volumes(Vec::new())),
            }))
        }
    }

    #[tokio::test]
    async fn a_failed_view_request_does_not_hide_the_timeout() {
        let options = WaitOptions::every(Duration::ZERO).within(Duration::ZERO);
        let creating = |_: &Vec<VolumeInfo>| (SnapshotState::Creating, Vec::new());
        let result = poll(&WithoutView, ControlRequest::VolumeList, options, creating).await;
        assert!(matches!(result, Err(WaitError::TimedOut { pgs: None })), "{result:?}");
    }
}
