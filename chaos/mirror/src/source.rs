//! What a site serves: lists of its mirrors, and pages from the real [`Pager`].

use crate::daemon::Fallible;
use crate::disks::{BLOCK, Blocks, CHUNK_BLOCKS, SOURCE, bytes_of};
use crate::plant::Plant;
use crate::tasks::Scope;
use crate::world::Site;
use ashlar_mirror_core::{Difference, Digester, Page, Pager, RangeDigest, fork, with_undone};
use ashlar_types::control::{AttachGrant, ControlReply, ControlRequest};
use ashlar_types::mirror::{Cursor, MirrorId, MirrorList, MirrorQuery, Point};
use ashlar_types::{LayerExtent, LayerId, LayerPlace, PoolId};
use bytes::Bytes;

const GONE: &str = "the point is gone";

impl Site {
    pub fn list(&self, query: MirrorQuery) -> MirrorList {
        let answer = self.cluster().query(&ControlRequest::MirrorList(Box::new(query)));
        let Ok(ControlReply::Mirrors(mut list)) = answer else { panic!("{answer:?} is not a list") };
        // The leader's idle detection, which misses as many recent writes as it may.
        if let Some(delay) = self.conditions().idle_delay_ms {
            let before = list.changed.len();
            list.changed.retain(|id| !self.was_idle(*id, self.now().saturating_sub(delay)));
            if list.changed.len() < before {
                self.count("check: idle with a writer");
                list.changed_delay_ms = delay;
            }
        }
        *list
    }

    /// Whether the layers above the newest point were empty at that time.
    fn was_idle(&self, id: MirrorId, time: u64) -> bool {
        let cluster = self.cluster();
        let mirror = cluster.state.mirror(id).expect("it was listed");
        let group = self.group_of(&mirror.name);
        let (truth, expected) = (self.truth(group), self.expect(group));
        let Some((point, tip)) = mirror.newest().and_then(|newest| truth.points.get(&newest.id)).zip(expected.tip())
        else {
            return false;
        };
        point.sizes == expected.sizes
            && self.restored_at.get().is_none()
            && truth.history.beyond(tip, point.version).all(|write| truth.history.time(write) >= time)
    }

    fn grant(&self, request: &ControlRequest) -> Fallible<AttachGrant> {
        match self.cluster().query(request)? {
            ControlReply::Opened(grant) => Ok(grant),
            other => panic!("{other:?} is not a grant"),
        }
    }

    pub async fn digests(&self, mirror: MirrorId, point: &Point) -> Fallible<Vec<RangeDigest>> {
        let mut pages = Pages::new(self.clone(), Difference { mirror, base: None, point: point.id }, Cursor::default());
        let (mut digester, mut digests, server) = (Digester::default(), Vec::new(), self.scope.borrow().clone());
        while pages.next < Cursor::end_of(point) {
            digests.extend(digester.on_page(&pages.next(&server).await?));
        }
        Ok(digests)
    }
}

pub struct Pages {
    site: Site,
    difference: Difference,
    next: Cursor,
    scan: Option<Scan>,
}

/// Reads one member. Its stacks stay as they were granted, while merges move the blocks.
struct Scan {
    pager: Pager,
    pool: PoolId,
    data: Vec<LayerId>,
    changes: Vec<LayerId>,
    /// The base's layers that a revert has left on another branch.
    undone: Vec<LayerId>,
    confirmations: Vec<ControlRequest>,
}

impl Pages {
    pub fn new(site: Site, difference: Difference, next: Cursor) -> Pages {
        Pages { site, difference, next, scan: None }
    }

    fn open(&self) -> Fallible<Scan> {
        let (site, cluster) = (&self.site, self.site.cluster());
        let mirror = cluster.state.mirror(self.difference.mirror).filter(|mirror| mirror.has_volumes()).ok_or(GONE)?;
        site.expect(site.group_of(&mirror.name)).tip().ok_or("the volumes are unreadable")?;
        let name = &mirror.members.get(self.next.member as usize).ok_or(GONE)?.name;
        let find = |id| mirror.point(id).and_then(|point| cluster.snapshot(name, &point.id.snapshot())).ok_or(GONE);
        let point = find(self.difference.point)?;
        let confirmation = ControlRequest::SnapshotGrant { volume: point.volume, snapshot: point.id };
        let grant = site.grant(&confirmation)?;
        let mut data = cluster.with_parents(grant.layers, grant.base).ok_or(GONE)?;
        data.retain(|layer| *layer != SOURCE || !site.has_plant(Plant::SourceSkipped));
        let has_member = |base: &_| mirror.point(*base).is_none_or(|base| base.sizes.len() > self.next.member as usize);
        let base = match self.difference.base.filter(has_member).map(find) {
            Some(Err(_)) if site.has_plant(Plant::FailbackOverDiverged) => Some(find(mirror.points[0].id)?),
            base => base.transpose()?,
        };
        let (mut undone, mut confirmations) = (Vec::new(), vec![confirmation]);
        let base = base.map(|base| {
            let shared = fork(&base.layers, &point.layers);
            if shared != base.layers[0] && !site.has_plant(Plant::RevertIgnored) {
                site.count("transfer: after a revert");
                undone.extend(base.layers.iter().filter(|layer| **layer > shared));
                confirmations.push(ControlRequest::SnapshotGrant { volume: base.volume, snapshot: base.id });
            }
            shared
        });
        let changes = match base {
            Some(above) => {
                site.grant(&ControlRequest::ChangesGrant { volume: point.volume, snapshot: Some(point.id), above })?
                    .layers
            }
            None => data.clone(),
        };
        Ok(Scan {
            pager: Pager::new(self.next, grant.size, base),
            pool: grant.pool,
            data,
            changes,
            undone,
            confirmations,
        })
    }

    pub async fn next(&mut self, server: &Scope) -> Fallible<Page> {
        let mut scan = self.scan.take().map_or_else(|| self.open(), Ok)?;
        let (site, pool) = (&self.site, scan.pool);
        let read = |stack: &[LayerId]| site.cluster().disks.read(pool, stack).filter(|_| server.is_alive()).ok_or(GONE);
        let outline = loop {
            if let Some(outline) = scan.pager.next_outline() {
                break outline;
            }
            let (offset, len) = scan.pager.unknown().expect("the member has not ended");
            // Answers end early, which gives even a small change several pages.
            let blocks = (len / BLOCK).min(site.pick(&[1, CHUNK_BLOCKS, 2 * CHUNK_BLOCKS, u64::MAX]));
            let query = |stack| Fallible::Ok(extents(&read(stack)?, offset / BLOCK, offset / BLOCK + blocks));
            let changes = query(&scan.changes)?;
            scan.pager.on_layers(&if scan.undone.is_empty() {
                changes
            } else {
                with_undone(&changes, &query(&scan.undone)?)
            });
        };
        site.sleep(1, 30).await;
        let blocks = read(&scan.data)?;
        let piece = |(offset, len): (u64, u32)| {
            let range = offset / BLOCK..(offset + u64::from(len)) / BLOCK;
            let values = range.map(|block| blocks.get(&block).map_or(0, |(_, value)| *value));
            Bytes::from(values.map(bytes_of).collect::<Vec<_>>().concat())
        };
        let pieces: Vec<Bytes> = outline.reads().map(piece).collect();
        scan.confirmations.iter().try_for_each(|request| site.grant(request).map(drop))?;
        let page = outline.fill(&pieces);
        self.scan = (page.end.member == page.start.member).then_some(scan);
        self.next = page.end;
        Ok(page)
    }
}

fn extents(blocks: &Blocks, mut next: u64, end: u64) -> Vec<LayerExtent> {
    let hole = |blocks: u64| (blocks > 0).then_some(LayerExtent { len: blocks * BLOCK, layer: None, has_data: false });
    let mut extents = Vec::new();
    for (block, (id, value)) in blocks.range(next..end) {
        extents.extend(hole(block - next));
        // Zeroes in odd blocks count as written data, which the pager has to notice by itself.
        let has_data = *value != 0 || block % 2 == 1;
        extents.push(LayerExtent { len: BLOCK, layer: Some(LayerPlace { id: *id, depth: 0 }), has_data });
        next = block + 1;
    }
    extents.extend(hole(end - next));
    extents
}
