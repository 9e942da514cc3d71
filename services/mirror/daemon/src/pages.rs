//! Reads the difference between two points from this cluster's OSDs.

use crate::MirrorError;
use crate::site::Site;
use crate::task::{Stream, Task, unless_stalled};
use ashlar_client::{Cluster, DiskState, Observer, SnapshotReader};
use ashlar_mirror_core::{Difference, Outline, Page, Pager};
use ashlar_types::mirror::{Cursor, Member, Mirror, PointId};
use ashlar_types::{BLOCK_BYTES, BlockError, LayerId, Name};
use std::sync::Arc;

const PAGES_AHEAD: usize = 2;
/// The most that one layer query covers.
const QUERY_BYTES: u64 = 1 << 40;

/// Pages in order. Several are read and converted at the same time.
pub(crate) struct Pages<T>(Stream<Task<Result<T, MirrorError>>>);

impl<T: Send + 'static> Pages<T> {
    pub(crate) fn read(
        site: &Site,
        mirror: &Mirror,
        difference: Difference,
        from: Cursor,
        convert: fn(Page, Difference) -> T,
    ) -> Result<Pages<T>, MirrorError> {
        let position = |id| mirror.points.iter().position(|point| point.id == id).ok_or(MirrorError::Gone);
        let (base, point) = (difference.base.map(position).transpose()?, position(difference.point)?);
        let is_inside = mirror.points[point].sizes.get(from.member as usize).is_some_and(|size| from.offset < *size);
        if base >= Some(point) || !is_inside || !from.offset.is_multiple_of(BLOCK_BYTES.into()) {
            return Err(MirrorError::UnexpectedMessage);
        }
        let (site, members) = (site.clone(), mirror.members.clone());
        Ok(Pages(Stream::spawn(PAGES_AHEAD, |pages| async move {
            for (index, member) in (0..).zip(&members).skip(from.member as usize) {
                let start = from.max(Cursor { member: index, offset: 0 });
                let mut scan = Scan::open(site.cluster().await?, member, difference, start).await?;
                while let Some(outline) = scan.next_outline().await? {
                    let page = read_page(scan.reader.clone(), member.name.clone(), outline);
                    let _ = pages.send(Task::spawn(async move { Ok(convert(page.await?, difference)) })).await;
                }
            }
            Ok(())
        })))
    }

    pub(crate) async fn next(&mut self) -> Result<Option<T>, MirrorError> {
        match unless_stalled(self.0.next()).await?? {
            Some(page) => unless_stalled(page).await?.map(Some),
            None => Ok(None),
        }
    }
}

/// Finds the changes of one member.
struct Scan {
    volume: Name,
    reader: Arc<SnapshotReader>,
    /// Sees only the layers above the base, so the cost follows the change and not the volume's contents.
    changes: Option<Observer>,
    pager: Pager,
}

impl Scan {
    async fn open(cluster: &Cluster, member: &Member, of: Difference, start: Cursor) -> Result<Scan, MirrorError> {
        let disk = of.point.disk(&member.name);
        let reader = SnapshotReader::open(cluster, &disk).await?;
        check_member(reader.state(), member)?;
        let (mut base, mut changes) = (None, None);
        if let Some(point) = of.base {
            let layer = layer_of(cluster, member, point).await?;
            let observer = Observer::open_above(cluster, &disk, layer).await?;
            check_member(observer.state(), member)?;
            (base, changes) = (Some(layer), Some(observer));
        }
        let pager = Pager::new(start, reader.state().size, base);
        Ok(Scan { volume: member.name.clone(), reader: Arc::new(reader), changes, pager })
    }

    async fn next_outline(&mut self) -> Result<Option<Outline>, MirrorError> {
        loop {
            if let Some(outline) = self.pager.next_outline() {
                return Ok(Some(outline));
            }
            let Some((offset, len)) = self.pager.unknown() else { return Ok(None) };
            let extents = match &self.changes {
                Some(changes) => changes.layers(offset, len.min(QUERY_BYTES)).await,
                None => self.reader.disk().layers(offset, len.min(QUERY_BYTES), true).await,
            };
            self.pager.on_layers(&extents.map_err(unreadable(&self.volume))?);
        }
    }
}

async fn read_page(reader: Arc<SnapshotReader>, volume: Name, outline: Outline) -> Result<Page, MirrorError> {
    let start = |(offset, len)| {
        let reader = reader.clone();
        Task::spawn(async move { reader.disk().read(offset, len).await })
    };
    let reads: Vec<_> = outline.reads().map(start).collect();
    let mut pieces = Vec::with_capacity(reads.len());
    for read in reads {
        pieces.push(read.await.map_err(unreadable(&volume))?);
    }
    // A deleted snapshot loses its blocks to a merge. That would falsify even a page without data.
    reader.confirm().await?;
    Ok(outline.fill(&pieces))
}

/// Counts the bytes that have been written or discarded since a point.
pub(crate) async fn changed_bytes(site: &Site, mirror: &Mirror, since: PointId) -> Result<u64, MirrorError> {
    mirror.point(since).ok_or(MirrorError::Gone)?;
    let (cluster, mut bytes) = (site.cluster().await?, 0);
    for member in &mirror.members {
        let base = layer_of(cluster, member, since).await?;
        let changes = Observer::open_above(cluster, &member.name.clone().into(), base).await?;
        let (mut offset, size) = (0, changes.state().size);
        while offset < size {
            for extent in
                changes.layers(offset, (size - offset).min(QUERY_BYTES)).await.map_err(unreadable(&member.name))?
            {
                offset += extent.len;
                bytes += extent.layer.map_or(0, |_| extent.len);
            }
        }
    }
    Ok(bytes)
}

async fn layer_of(cluster: &Cluster, member: &Member, point: PointId) -> Result<LayerId, MirrorError> {
    let state = DiskState::look(cluster, &point.disk(&member.name)).await?;
    check_member(&state, member)?;
    Ok(state.layers[0])
}

/// Once a mirror is disabled, its names can lead to other volumes.
fn check_member(state: &DiskState, member: &Member) -> Result<(), MirrorError> {
    if member.volume == Some(state.id.volume) { Ok(()) } else { Err(MirrorError::Gone) }
}

fn unreadable(volume: &Name) -> impl FnOnce(BlockError) -> MirrorError + '_ {
    |source| MirrorError::Read { volume: volume.clone(), source }
}
