//! Long lists are read in pages, so that no reply grows with the cluster.

use super::{ControlReply, ControlRequest};
use crate::{Name, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ListKind {
    Volumes,
    Snapshots,
    Attachments,
    /// The attachments of the volumes that hold a running or interrupted restore or import.
    Overwrites,
}

/// A page has the items of whole volumes, in the order of their ids, and ends once it has `limit` items.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListQuery {
    pub kind: ListKind,
    /// Lists only the volumes of this pool.
    pub pool: Option<Name>,
    /// The `next` of the page before.
    pub after: Option<VolumeId>,
    /// The service lowers it to [`ListQuery::LIMIT_MAX`].
    pub limit: u32,
}

impl ListQuery {
    pub const LIMIT_MAX: u32 = 2000;

    /// The first page of all items of this kind.
    pub fn new(kind: ListKind) -> ListQuery {
        ListQuery { kind, pool: None, after: None, limit: ListQuery::LIMIT_MAX }
    }

    /// The first page of an unpaged request for a long list.
    pub fn of(request: &ControlRequest) -> Option<ListQuery> {
        Some(ListQuery::new(match request {
            ControlRequest::VolumeList => ListKind::Volumes,
            ControlRequest::SnapshotList { volume: None } => ListKind::Snapshots,
            ControlRequest::AttachmentList { gateway: None } => ListKind::Attachments,
            _ => return None,
        }))
    }
}

impl ControlReply {
    /// Joins the items of all pages, or returns `None` if they are not of one list. A volume that migrates during the
    /// listing gets a higher id and may appear again, so only the later item is kept.
    pub fn join_pages(pages: Vec<ControlReply>) -> Option<ControlReply> {
        let mut pages = pages.into_iter();
        let mut all = pages.next()?;
        for page in pages {
            match (&mut all, page) {
                (ControlReply::Volumes(all), ControlReply::Volumes(page)) => all.extend(page),
                (ControlReply::Snapshots(all), ControlReply::Snapshots(page)) => all.extend(page),
                (ControlReply::Attachments(all), ControlReply::Attachments(page)) => all.extend(page),
                _ => return None,
            }
        }
        match &mut all {
            ControlReply::Volumes(all) => keep_last(all, |it| it.stable_id().0),
            ControlReply::Snapshots(all) => keep_last(all, |it| it.id.0),
            ControlReply::Attachments(all) => keep_last(all, |it| it.id.0),
            _ => return None,
        }
        Some(all)
    }
}

fn keep_last<T>(items: &mut Vec<T>, id: fn(&T) -> u64) {
    let mut seen = BTreeSet::new();
    items.reverse();
    items.retain(|item| seen.insert(id(item)));
    items.reverse();
}
