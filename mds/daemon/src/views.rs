//! Differences of the view for watchers. Changes in quick succession are announced together, as one step that is
//! encoded once for all watchers (docs/internals/control-plane.md#views).

use crate::node_thread::{NodeHandle, Published};
use ashlar_types::view::ClusterView;
use ashlar_types::{OsdId, PgId, Revision};
use ashlar_wire_control::convert::{Announced, Encoded};
use ashlar_wire_control::proto::WatchRequest;
use ashlar_wire_control::proto::watch_item::Item;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

const KEPT_MAX: usize = 16;

/// Several times what it takes to send a difference, so that views leave most of the network's thread to other work.
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(500);
const PAUSE_MAX: Duration = Duration::from_millis(1000);
/// So few watchers cause no pause, and each of them gets every step.
const WATCHERS_UNPACED: usize = 32;
/// Larger differences, such as the first views of daemons that start together, take turns at 50 MB/s.
const BYTES_UNPACED: usize = 128 << 10;
const TIME_PER_BYTE: Duration = Duration::from_nanos(20);
/// Work that waits for more PGs involves nearly every OSD.
const AUDIENCE_PGS_MAX: usize = 2048;
/// An OSD that was left out gets the view after this time, because its disk is a witness of the revision (R14).
const SKIPPED_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Views {
    /// For watchers that no step serves: new ones and slow ones.
    kept: Mutex<VecDeque<Difference>>,
    announced: watch::Receiver<Announcement>,
    large_turn: Mutex<()>,
}

#[derive(Clone, Debug)]
pub(crate) struct Announcement {
    pub(crate) published: Published,
    step: Option<Arc<Step>>,
}

/// What has changed from one announcement to the next.
#[derive(Debug)]
struct Step {
    since: Revision,
    revision: Revision,
    encoded: Encoded,
    has_pending_work: bool,
    /// The OSDs that need it, if not all do.
    audience: Option<BTreeSet<OsdId>>,
}

#[derive(Clone, Debug)]
struct Difference {
    since: Revision,
    revision: Revision,
    has_pending_work: bool,
    item: Item,
}

/// How far one watcher has come.
#[derive(Debug)]
pub(crate) struct Cursor {
    /// It lacks nothing up to here, except barriers and merges that it was spared.
    from: Revision,
    osd: Option<OsdId>,
    /// Whether the last view on this stream had barriers or merges. `None` before the first.
    has_pending_work: Option<bool>,
    skipped_at: Option<Instant>,
}

impl Cursor {
    pub(crate) fn new(request: WatchRequest) -> Cursor {
        let (from, osd) = (Revision(request.revision), request.osd.map(OsdId));
        Cursor { from, osd, has_pending_work: None, skipped_at: None }
    }

    /// When the watcher is owed a view even if nothing changes.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        self.skipped_at.map(|at| at + SKIPPED_MAX)
    }

    /// Returns `None` if the step is not sent. An OSD that knows of pending work must hear of its end, or it would
    /// take the metadata service for stalled.
    fn take(&mut self, step: &Step, now: Instant) -> Option<Item> {
        let is_needed = self.osd.zip(step.audience.as_ref()).is_none_or(|(osd, audience)| audience.contains(&osd));
        if !is_needed && self.has_pending_work == Some(false) && self.due_at().is_none_or(|at| now < at) {
            self.from = step.revision;
            self.skipped_at.get_or_insert(now);
            return None;
        }
        let has_step_before = self.from == step.since && self.has_pending_work.is_some() && self.skipped_at.is_none();
        self.on_sent(step.revision, step.has_pending_work);
        Some(if has_step_before { &step.encoded.changes } else { &step.encoded.complete }.clone())
    }

    fn on_sent(&mut self, revision: Revision, has_pending_work: bool) {
        (self.from, self.has_pending_work, self.skipped_at) = (revision, Some(has_pending_work), None);
    }
}

/// The node has stopped, or has too much to do.
pub(crate) struct NoView;

impl Views {
    pub(crate) fn start(node: NodeHandle) -> Views {
        let published = node.published();
        let (target, announced) = watch::channel(Announcement { published: published.borrow().clone(), step: None });
        tokio::spawn(announce(node, published, target));
        Views { kept: Mutex::default(), announced, large_turn: Mutex::default() }
    }

    /// What the node has published, at the pace that the number of watchers allows.
    pub(crate) fn announced(&self) -> watch::Receiver<Announcement> {
        self.announced.clone()
    }

    /// What a watcher is to be sent now, if anything.
    pub(crate) async fn next(
        &self,
        node: &NodeHandle,
        announcement: &Announcement,
        cursor: &mut Cursor,
    ) -> Result<Option<Item>, NoView> {
        let (newest, now) = (announcement.published.view_revision, Instant::now());
        let step = announcement.step.as_deref().filter(|step| step.revision >= newest);
        if step.map_or(newest, |step| step.revision) <= cursor.from && cursor.due_at().is_none_or(|at| now < at) {
            return Ok(None);
        }
        let item = match step.filter(|step| (step.since..=step.revision).contains(&cursor.from)) {
            Some(step) => cursor.take(step, now),
            None => {
                let difference = self.difference(node, cursor, newest).await.ok_or(NoView)?;
                cursor.on_sent(difference.revision, difference.has_pending_work);
                Some(difference.item)
            }
        };
        if let Some(Item::View(bytes)) = &item
            && bytes.len() > BYTES_UNPACED
        {
            let _turn = self.large_turn.lock().await;
            tokio::time::sleep(TIME_PER_BYTE * bytes.len() as u32).await;
        }
        Ok(item)
    }

    /// What has changed after the cursor, up to `newest` at least.
    async fn difference(&self, node: &NodeHandle, cursor: &Cursor, newest: Revision) -> Option<Difference> {
        let (mut kept, since) = (self.kept.lock().await, cursor.from);
        kept.retain(|difference| difference.revision >= newest);
        if let Some(difference) = kept.iter().find(|it| it.since == since) {
            return Some(difference.clone());
        }
        let view = node.view_since(since).await?;
        let (revision, has_pending_work) = (view.revision, has_pending_work(&view));
        let item = Item::from(view);
        let difference = Difference { since, revision, has_pending_work, item };
        kept.push_front(difference.clone());
        kept.truncate(KEPT_MAX);
        Some(difference)
    }
}

fn has_pending_work(view: &ClusterView) -> bool {
    !view.barriers.is_empty() || !view.merges.is_empty()
}

/// Turns consecutive differences into steps.
#[derive(Default)]
struct Steps {
    revision: Revision,
    announced: Announced,
    members: BTreeMap<PgId, Vec<OsdId>>,
}

impl Steps {
    fn next(&mut self, view: ClusterView, watchers: usize) -> Step {
        self.members.extend(view.pgs.iter().map(|(pg, config)| (*pg, config.members.clone())));
        let awaited = view.barriers.iter().map(|it| &it.pgs).chain(view.merges.iter().map(|it| &it.pgs));
        let is_selective =
            watchers > WATCHERS_UNPACED && awaited.clone().map(Vec::len).sum::<usize>() <= AUDIENCE_PGS_MAX;
        let members = awaited.flatten().filter_map(|pg| self.members.get(pg)).flatten().copied();
        let audience: Option<BTreeSet<OsdId>> = is_selective.then(|| members.collect());
        let (since, has_pending_work) = (std::mem::replace(&mut self.revision, view.revision), has_pending_work(&view));
        let encoded = self.announced.encode(view);
        let audience = audience.filter(|_| encoded.is_only_pending_work);
        Step { since, revision: self.revision, encoded, has_pending_work, audience }
    }
}

/// Passes a change on at once after a quiet time, and otherwise after a pause. It ends with the node.
async fn announce(node: NodeHandle, mut source: watch::Receiver<Published>, target: watch::Sender<Announcement>) {
    let (mut steps, mut step, mut leadership) = (Steps::default(), None, source.clone());
    while source.changed().await.is_ok() {
        let (published, watchers) = (source.borrow_and_update().clone(), target.receiver_count().saturating_sub(1));
        if published.is_leader && watchers > 0 && published.view_revision > steps.revision {
            // A node that waits for space answers nothing, and its watchers have to look for another leader.
            let deposed = async { drop(leadership.wait_for(|published| !published.is_leader).await) };
            tokio::select! {
                view = node.view_since(steps.revision) => step = view.map(|it| Arc::new(steps.next(it, watchers))),
                () = deposed => continue,
            }
        }
        target.send_replace(Announcement { published, step: step.clone() });
        if let paced @ 1.. = watchers.saturating_sub(WATCHERS_UNPACED) {
            tokio::time::sleep((PAUSE_PER_WATCHER * paced as u32).min(PAUSE_MAX)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::view::{Merge, PgConfig};
    use ashlar_types::{BootId, Epoch, LayerId, PoolId, VolumeId};

    /// The steps of a large cluster in which OSD 1 has the only PG. `merges` says which views have a merge in it.
    fn steps(merges: &[bool]) -> Vec<Step> {
        let (mut steps, pg, members) = (Steps::default(), PgId { pool: PoolId(1), index: 0 }, vec![OsdId(1)]);
        let (in_sync, epoch, primary_boot) = (members.clone(), Epoch(1), BootId(1));
        let config = PgConfig { pg, epoch, members, in_sync, primary: None, primary_boot, min_size: 1 };
        steps.next(ClusterView { revision: Revision(1), pgs: [(pg, config)].into(), ..ClusterView::default() }, 100);
        let step = |(revision, has_merge): (u64, &bool)| {
            let merge = has_merge.then(|| Merge::new(revision, VolumeId(1), LayerId(1), LayerId(2), vec![pg]));
            let (revision, merges) = (Revision(revision), Vec::from_iter(merge));
            steps.next(ClusterView { revision, merges, ..ClusterView::default() }, 100)
        };
        (2..).zip(merges).map(step).collect()
    }

    fn sent(osd: Option<u32>, steps: &[Step], seconds: &[u64]) -> Vec<&'static str> {
        let (mut cursor, began) = (Cursor::new(WatchRequest { revision: 1, takes_changes: true, osd }), Instant::now());
        let kind = |(step, at): (&Step, &u64)| match cursor.take(step, began + Duration::from_secs(*at)) {
            None => "nothing",
            Some(item) if item == step.encoded.changes => "changes",
            Some(_) => "complete",
        };
        steps.iter().zip(seconds).map(kind).collect()
    }

    #[test]
    fn work_goes_at_once_only_to_gateways_and_to_the_osds_that_have_a_part_in_it() {
        let (steps, seconds) = (steps(&[false, true, false, true, false]), [0, 1, 2, 6, 7]);
        for involved in [None, Some(1)] {
            assert_eq!(sent(involved, &steps, &seconds), ["complete", "changes", "changes", "changes", "changes"]);
        }
        assert_eq!(sent(Some(2), &steps, &seconds), ["complete", "nothing", "nothing", "complete", "changes"]);
    }
}
