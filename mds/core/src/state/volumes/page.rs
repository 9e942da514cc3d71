//! Pages of the lists of volumes, snapshots and attachments.

use super::volume::Volume;
use crate::state::{ClusterState, Outcome, invalid};
use ashlar_types::VolumeId;
use ashlar_types::control::{ControlReply, ListKind, ListQuery};
use std::ops::Bound::{Excluded, Unbounded};

impl ClusterState {
    pub(in crate::state) fn list_page(&self, query: &ListQuery) -> Outcome {
        let pool = query.pool.as_ref().map(|name| self.pool_for_volume(Some(name))).transpose()?;
        let in_pool = |volume: &&Volume| pool.is_none_or(|pool| self.backing_of(volume).pool == pool);
        let behind = (query.after.map_or(Unbounded, Excluded), Unbounded);
        let limit = query.limit.clamp(1, ListQuery::LIMIT_MAX) as usize;
        let listed = self.volumes.table.range(behind).filter(in_pool).filter(|v| self.is_listed(v));
        let attached = self.volumes.census.attached.range(behind).map(|id| &self.volumes.table[id]).filter(in_pool);
        Ok(match query.kind {
            ListKind::Volumes => page(listed, limit, |volume| vec![self.volume_info(volume)], ControlReply::Volumes),
            ListKind::Snapshots => page(listed, limit, |volume| self.snapshot_infos(volume), ControlReply::Snapshots),
            ListKind::Attachments => page(attached, limit, |it| self.attachment_infos(it), ControlReply::Attachments),
            ListKind::Overwrites => {
                let overwritten =
                    self.volumes.census.overwritten.range(behind).map(|id| &self.volumes.table[id]).filter(in_pool);
                page(overwritten, limit, |it| self.attachment_infos(it), ControlReply::Attachments)
            }
            other => return Err(invalid(format!("there is no list of {other:?}"))),
        })
    }
}

fn page<'a, T>(
    volumes: impl Iterator<Item = &'a Volume>,
    limit: usize,
    items_of: impl Fn(&Volume) -> Vec<T>,
    reply: fn(Vec<T>) -> ControlReply,
) -> ControlReply {
    let (mut items, mut last): (_, Option<VolumeId>) = (Vec::new(), None);
    for volume in volumes {
        if items.len() >= limit {
            return ControlReply::Page { items: Box::new(reply(items)), next: last };
        }
        items.extend(items_of(volume));
        last = Some(volume.id());
    }
    ControlReply::Page { items: Box::new(reply(items)), next: None }
}
