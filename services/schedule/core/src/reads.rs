//! Typed reads of the metadata service.

use crate::{Metadata, RequestError};
use ashlar_schedule_types::{KEY_PREFIX, ScheduleId, Stored};
use ashlar_types::control::{ControlReply, ControlRequest, ScheduledSnapshot, VolumeInfo};
use ashlar_types::mirror::Mirror;
use ashlar_types::records::Record;
use ashlar_types::{VolumeId, owner};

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
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let request = ControlRequest::RecordsOf { prefix: prefix.to_owned(), after };
        let ControlReply::Records(page) = service.request(request).await? else { return Err(unexpected()) };
        all.extend(page.records.iter().filter_map(parse));
        after = page.records.last().filter(|_| page.more).map(|record| record.key.clone());
        if after.is_none() {
            return Ok(all);
        }
    }
}

/// A schedule's snapshots of these volumes or of all, oldest first.
pub async fn snapshots(
    service: &impl Metadata,
    schedule: ScheduleId,
    volumes: Option<Vec<VolumeId>>,
) -> Result<Vec<ScheduledSnapshot>, RequestError> {
    match service.request(ControlRequest::ScheduledList { schedule, volumes }).await? {
        ControlReply::Scheduled(snapshots) => Ok(snapshots),
        _ => Err(unexpected()),
    }
}

pub(crate) async fn volumes(service: &impl Metadata) -> Result<Vec<VolumeInfo>, RequestError> {
    match service.request(ControlRequest::VolumeList).await? {
        ControlReply::Volumes(volumes) => Ok(volumes),
        _ => Err(unexpected()),
    }
}

pub(crate) async fn mirrors(service: &impl Metadata) -> Result<Vec<Mirror>, RequestError> {
    match service.request(ControlRequest::MirrorList(Box::default())).await? {
        ControlReply::Mirrors(list) => Ok(list.mirrors),
        _ => Err(unexpected()),
    }
}

pub(crate) fn unexpected() -> RequestError {
    RequestError::Unanswered("the metadata service sent an unexpected kind of reply".into())
}
