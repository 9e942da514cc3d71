//! Tells which volumes hold only a part of a restore or an import.

use crate::{ControlClientError, FromReply};
use ashlar_types::StableId;
use ashlar_types::control::{AttachmentInfo, ControlReply, ControlRequest, ListKind, ListQuery, VolumeInfo};
use std::collections::BTreeSet;

/// Starts the names of an operator's restores, as gateways and as temporary volumes.
pub const RESTORE_PREFIX: &str = "unfinished-restore-";

#[derive(Clone, Debug, Default)]
pub struct Overwrites(BTreeSet<StableId>);

impl Overwrites {
    pub async fn read<F, E>(request: impl Fn(ControlRequest) -> F) -> Result<Overwrites, E>
    where
        F: Future<Output = Result<ControlReply, E>>,
        E: From<ControlClientError>,
    {
        let (mut all, mut query) = (Overwrites::default(), ListQuery::new(ListKind::Overwrites));
        let mut has_more = true;
        while has_more {
            let ControlReply::Page { items, next } = request(ControlRequest::ListPage(Box::new(query.clone()))).await?
            else {
                return Err(ControlClientError::missing("page").into());
            };
            all.0.extend(Vec::<AttachmentInfo>::from_reply(*items)?.iter().map(AttachmentInfo::stable_id));
            (query.after, has_more) = (next, next.is_some());
        }
        Ok(all)
    }

    /// A restore that began below level 7, or with a program of 0.3.0, shows only by the name of its gateway.
    pub fn has(&self, volume: &VolumeInfo) -> bool {
        self.0.contains(&volume.stable_id())
            || volume.attachments.iter().any(|attachment| attachment.gateway.starts_with(RESTORE_PREFIX))
    }
}
