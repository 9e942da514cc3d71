//! Reads the difference between two points from this cluster's OSDs.

use crate::MirrorError;
use crate::site::Site;
use crate::task::{Stream, Task, unless_stalled};
use ashlar_client::{Cluster, DiskState, Observer, SnapshotReader};
use ashlar_mirror_core::{Difference, Outline, Page, Pager, fork, with_undone};
use ashlar_types::mirror::{Cursor, Member, Mirror, PointId};
use ashlar_types::{BLOCK_BYTES, BlockError, DiskName, LayerExtent, LayerId, Name};
use std::sync::Arc;

/// Two chunks, so that a rotating disk gets the reads of each together, and can order them by address.
const PAGES_AHEAD: usize = 8;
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
        let members: Vec<Member> = mirror.members.iter().take(mirror.points[point].sizes.len()).cloned().collect();
        let (site, in_base) = (site.clone(), base.map_or(0, |base| mirror.points[base].sizes.len()));
        Ok(Pages(Stream::spawn(PAGES_AHEAD, |pages| async move {
            for (index, member) in (0..).zip(&members).skip(from.member as usize) {
                let start = from.max(Cursor { member: index, offset: 0 });
                // A member that was added after the base is copied in full.
                let base = difference.base.filter(|_| (index as usize) < in_base);
                let mut scan =
                    Scan::open(site.cluster().await?, member, Difference { base, ..difference }, start).await?;
                while let Some(outline) = scan.next_outline().await? {
                    let page = read_page(scan.reader.clone(), member.name.clone(), outline);
                    let converted = Task::spawn(async move {
                        let page = page.await?;
                        // Compression takes milliseconds, and the runtime also serves the APIs.
                        Ok(Task::spawn_blocking(move || convert(page, difference)).await)
                    });
                    let _ = pages.send(converted).await;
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
    /// `None` for a full copy.
    changes: Option<Changes>,
    pager: Pager,
}

impl Scan {
    async fn open(cluster: &Cluster, member: &Member, of: Difference, start: Cursor) -> Result<Scan, MirrorError> {
        let disk = of.point.disk(&member.name);
        let reader = SnapshotReader::open(cluster, &disk).await?;
        check_member(reader.state(), member)?;
        let mut changes = None;
        if let Some(base) = of.base {
            changes = Some(Changes::open(cluster, member, Some(base), &disk).await?);
        }
        let pager = Pager::new(start, reader.state().size, changes.as_ref().map(|changes| changes.fork));
        Ok(Scan { volume: member.name.clone(), reader: Arc::new(reader), changes, pager })
    }

    async fn next_outline(&mut self) -> Result<Option<Outline>, MirrorError> {
        loop {
            if let Some(outline) = self.pager.next_outline() {
                return Ok(Some(outline));
            }
            let Some((offset, len)) = self.pager.unknown() else { return Ok(None) };
            let extents = match &self.changes {
                Some(changes) => changes.layers(offset, len).await?,
                None => self
                    .reader
                    .disk()
                    .layers(offset, len.min(QUERY_BYTES), true)
                    .await
                    .map_err(unreadable(&self.volume))?,
            };
            self.pager.on_layers(&extents);
        }
    }
}

/// Queries only the layers in which a disk differs from a point, so the cost follows the change and not the contents.
struct Changes {
    volume: Name,
    fork: LayerId,
    newer: Observer,
    /// The point's own layers, if a revert has left them on another branch.
    undone: Option<(Observer, SnapshotReader)>,
}

impl Changes {
    /// Without `since`, all layers of the disk count as changes.
    async fn open(
        cluster: &Cluster,
        member: &Member,
        since: Option<PointId>,
        disk: &DiskName,
    ) -> Result<Changes, MirrorError> {
        let (mut shared, mut undone) = (LayerId(0), None);
        if let Some(base) = since.map(|point| point.disk(&member.name)) {
            let older = look(cluster, member, &base).await?.layers;
            shared = fork(&older, &look(cluster, member, disk).await?.layers);
            if shared != older[0] {
                let reader = SnapshotReader::open(cluster, &base).await?;
                undone = Some((observe(cluster, member, &base, shared).await?, reader));
            }
        }
        let newer = observe(cluster, member, disk, shared).await?;
        Ok(Changes { volume: member.name.clone(), fork: shared, newer, undone })
    }

    /// Returns the changes at the start of the range.
    async fn layers(&self, offset: u64, len: u64) -> Result<Vec<LayerExtent>, MirrorError> {
        let changes = self.newer.layers(offset, len.min(QUERY_BYTES)).await.map_err(unreadable(&self.volume))?;
        let Some((base, reader)) = self.undone.as_ref().filter(|(base, _)| offset < base.state().size) else {
            return Ok(changes);
        };
        let (covered, left) = (changes.iter().map(|extent| extent.len).sum::<u64>(), base.state().size - offset);
        let mut undone = base.layers(offset, covered.min(left)).await.map_err(unreadable(&self.volume))?;
        // The layers of a deleted point are dropped, and would then look empty.
        reader.confirm().await?;
        if undone.iter().map(|extent| extent.len).sum::<u64>() >= left {
            undone.push(LayerExtent { len: covered, layer: None, has_data: false });
        }
        Ok(with_undone(&changes, &undone))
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

/// Counts the bytes that have been written, discarded or reverted since a point.
pub(crate) async fn changed_bytes(site: &Site, mirror: &Mirror, since: PointId) -> Result<u64, MirrorError> {
    let in_point = mirror.point(since).ok_or(MirrorError::Gone)?.sizes.len();
    let (cluster, mut bytes) = (site.cluster().await?, 0);
    for (index, member) in mirror.members.iter().enumerate() {
        let since = (index < in_point).then_some(since);
        let changes = Changes::open(cluster, member, since, &member.name.clone().into()).await?;
        let (mut offset, size) = (0, changes.newer.state().size);
        while offset < size {
            for extent in changes.layers(offset, size - offset).await? {
                offset += extent.len;
                bytes += extent.layer.map_or(0, |_| extent.len);
            }
        }
    }
    Ok(bytes)
}

async fn look(cluster: &Cluster, member: &Member, disk: &DiskName) -> Result<DiskState, MirrorError> {
    let state = DiskState::look(cluster, disk).await?;
    check_member(&state, member).map(|()| state)
}

async fn observe(cluster: &Cluster, member: &Member, disk: &DiskName, above: LayerId) -> Result<Observer, MirrorError> {
    let observer = Observer::open_above(cluster, disk, above).await?;
    check_member(observer.state(), member).map(|()| observer)
}

/// Once a mirror is disabled, its names can lead to other volumes.
fn check_member(state: &DiskState, member: &Member) -> Result<(), MirrorError> {
    if member.volume == Some(state.id.volume) { Ok(()) } else { Err(MirrorError::Gone) }
}

fn unreadable(volume: &Name) -> impl FnOnce(BlockError) -> MirrorError + '_ {
    |source| MirrorError::Read { volume: volume.clone(), source }
}
