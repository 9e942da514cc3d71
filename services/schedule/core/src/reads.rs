//! Typed reads of the metadata service.

use crate::{Metadata, RequestError};
use ashlar_schedule_types::{KEY_PREFIX, ScheduleId, Stored};
use ashlar_types::control::{ControlRequest, ScheduledSnapshot, VolumeInfo};
use ashlar_types::lock::{LockPage, LockedSnapshot};
use ashlar_types::mirror::{Mirror, MirrorList};
use ashlar_types::records::Record;
use ashlar_types::{Name, VolumeId, owner};
use ashlar_wire_control::records;

/// All schedules, by name.
pub async fn schedules(service: &impl Metadata) -> Result<Vec<Stored>, RequestError> {
    schedules_below(service, KEY_PREFIX).await
}

pub(crate) async fn schedules_below(service: &impl Metadata, prefix: &str) -> Result<Vec<Stored>, RequestError> {
    let mut all = records(service, prefix, Stored::from_record).await?;
    all.sort_by(|a, b| a.schedule.name.cmp(&b.schedule.name));
    Ok(all)
}

/// The API ids of the tenants' volumes that hold only a part of a backup or an image.
pub(crate) async fn partly_written(service: &impl Metadata) -> Result<Vec<String>, RequestError> {
    #[derive(serde::Deserialize)]
    struct Volume {
        id: String,
        status: String,
    }
    let parse = |record: &Record| {
        let Volume { id, status } = serde_json::from_slice(&record.value).ok()?;
        matches!(status.as_str(), "restoring-backup" | "error_restoring" | "downloading").then_some(id)
    };
    records(service, owner::VOLUMES, parse).await
}

pub(crate) async fn records<T>(
    service: &impl Metadata,
    prefix: &str,
    parse: fn(&Record) -> Option<T>,
) -> Result<Vec<T>, RequestError> {
    let mut all = Vec::new();
    records::scan(|request| service.call(request), prefix, |record| all.extend(parse(&record))).await?;
    Ok(all)
}

/// A schedule's snapshots of these volumes or of all, oldest first.
pub async fn snapshots(
    service: &impl Metadata,
    schedule: ScheduleId,
    volumes: Option<Vec<VolumeId>>,
) -> Result<Vec<ScheduledSnapshot>, RequestError> {
    service.call(ControlRequest::ScheduledList { schedule, volumes }).await
}

/// The locked snapshots of one volume, or of all.
pub(crate) async fn locks(service: &impl Metadata, volume: Option<&Name>) -> Result<Vec<LockedSnapshot>, RequestError> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let page: LockPage = service.call(ControlRequest::LockList { volume: volume.cloned(), after }).await?;
        all.extend(page.snapshots);
        after = page.next;
        if after.is_none() {
            return Ok(all);
        }
    }
}

pub(crate) async fn volumes(service: &impl Metadata) -> Result<Vec<VolumeInfo>, RequestError> {
    service.call(ControlRequest::VolumeList).await
}

pub(crate) async fn mirrors(service: &impl Metadata) -> Result<Vec<Mirror>, RequestError> {
    Ok(service.call::<MirrorList>(ControlRequest::MirrorList(Box::default())).await?.mirrors)
}
