//! The cluster as one process sees it: one watch of the view, one routing table and one pool of sockets for all volumes.

use super::control::Control;
use super::engine::Command;
use super::link::SocketPool;
use crate::core::{ReadPolicy, Routes};
use ashlar_trust::hosts::host_name;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::view::ClusterView;
use ashlar_types::{ClusterId, OsdId, Revision};
use ashlar_wire_control::{ControlClientError, ReplyFuture};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::mpsc::WeakUnboundedSender;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::AbortHandle;

/// A leader that takes longer to tell the view may be out of reach: the other nodes are asked too.
const LEADER_PATIENCE: Duration = Duration::from_millis(200);
/// Between two rounds over all nodes, however many volumes ask.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
/// Between two warnings of one kind.
const WARN_EVERY: Duration = Duration::from_secs(10);
/// How long a path that has dropped large packets is remembered, so that it is reported even if the volume closes.
const DROPS_KEPT: Duration = Duration::from_secs(15);

/// A handle; clones are the same cluster. The watch ends with the last of them and of the volumes.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
}

struct Inner {
    control: Arc<dyn Control>,
    id: ClusterId,
    wanted: Arc<Notify>,
    terms_revision: watch::Sender<Revision>,
    sockets: SocketPool,
    state: Mutex<State>,
}

/// Held only to look at or to hand on a view, never across an await.
struct State {
    follower: Option<AbortHandle>,
    view: Arc<ClusterView>,
    /// Of `view`.
    routes: Arc<Routes>,
    volumes: Vec<WeakUnboundedSender<Command>>,
    /// Still to be reported.
    unreachable: BTreeSet<OsdId>,
    /// When a session last found that large packets do not reach each OSD, or do not come back.
    drops_large_packets: BTreeMap<OsdId, Instant>,
    /// Since when the leader owes the view.
    asked_at: Option<Instant>,
    is_asking_all: bool,
    osd_warning: Warning,
    mds_warning: Warning,
    read_policy: ReadPolicy,
}

/// Of a trouble that shows again with each attempt.
#[derive(Default)]
struct Warning {
    given_at: Option<Instant>,
}

impl Warning {
    /// Says whether it is to be given now.
    fn take_turn(&mut self) -> bool {
        let is_due = self.given_at.is_none_or(|at| at.elapsed() >= WARN_EVERY);
        if is_due {
            self.given_at = Some(Instant::now());
        }
        is_due
    }
}

impl Cluster {
    /// Waits for the first view.
    pub async fn connect(control: Arc<dyn Control>) -> Result<Cluster, ControlClientError> {
        let view = match control.request(ControlRequest::ViewSince { revision: Revision(0) }).await? {
            ControlReply::View(view) => view,
            _ => return Err(wrong_answer("a view")),
        };
        let views = control.watch(view.revision);
        let state = State {
            follower: None,
            routes: Arc::new(Routes::default().after(&view)),
            view: Arc::from(view),
            volumes: Vec::new(),
            unreachable: BTreeSet::new(),
            drops_large_packets: BTreeMap::new(),
            asked_at: None,
            is_asking_all: false,
            osd_warning: Warning::default(),
            mds_warning: Warning::default(),
            read_policy: ReadPolicy::Local { host: host_name() },
        };
        let (id, wanted) = (state.view.cluster, Arc::new(Notify::new()));
        let terms_revision = watch::Sender::new(state.view.terms_revision);
        let (sockets, state) = (SocketPool::default(), Mutex::new(state));
        let inner = Arc::new(Inner { control, id, wanted: wanted.clone(), terms_revision, sockets, state });
        let follower = tokio::spawn(follow(Arc::downgrade(&inner), views, wanted)).abort_handle();
        inner.lock().follower = Some(follower);
        Ok(Cluster { inner })
    }

    pub fn id(&self) -> ClusterId {
        self.inner.id
    }

    /// As it is known now.
    pub fn view(&self) -> Arc<ClusterView> {
        self.inner.lock().view.clone()
    }

    /// Changes when an attachment with a policy, of whatever gateway, begins, moves or ends, and when a policy or a limit changes.
    pub fn terms_revision(&self) -> watch::Receiver<Revision> {
        self.inner.terms_revision.subscribe()
    }

    /// Sets the policy of volumes that are opened later. The default is [`ReadPolicy::Local`] with this machine's name.
    pub fn set_read_policy(&self, policy: ReadPolicy) {
        self.inner.lock().read_policy = policy;
    }

    /// The OSDs that sessions have recently reached with small packets, but not with large ones.
    pub fn osds_dropping_large_packets(&self) -> Vec<OsdId> {
        let state = self.inner.lock();
        state.drops_large_packets.iter().filter(|(_, at)| at.elapsed() < DROPS_KEPT).map(|(osd, _)| *osd).collect()
    }

    pub(super) fn note_dropped_packets(&self, osds: Vec<OsdId>) {
        for osd in osds {
            let last = self.inner.lock().drops_large_packets.insert(osd, Instant::now());
            if last.is_none_or(|at| at.elapsed() >= DROPS_KEPT) {
                tracing::warn!(%osd, "the path to an OSD drops large packets; check the MTU of hosts and switches");
            }
        }
    }

    pub(super) fn read_policy(&self) -> ReadPolicy {
        self.inner.lock().read_policy.clone()
    }

    pub(super) fn control(&self) -> &Arc<dyn Control> {
        &self.inner.control
    }

    pub(super) fn sockets(&self) -> &SocketPool {
        &self.inner.sockets
    }

    pub(super) fn view_and_routes(&self) -> (Arc<ClusterView>, Arc<Routes>) {
        let state = self.inner.lock();
        (state.view.clone(), state.routes.clone())
    }

    /// A volume finds the view stale.
    pub(super) fn want_view(&self) {
        self.inner.wanted.notify_one();
        let is_overdue = self.inner.lock().asked_at.is_some_and(|at| at.elapsed() > LEADER_PATIENCE);
        if is_overdue {
            self.report_unreachable(Vec::new());
        }
    }

    /// Tells all metadata nodes, and takes the view from the first that answers. Called within a tokio runtime.
    pub(super) fn report_unreachable(&self, osds: Vec<OsdId>) {
        let mut state = self.inner.lock();
        state.unreachable.extend(osds);
        if !std::mem::replace(&mut state.is_asking_all, true) {
            tokio::spawn(self.inner.clone().ask_all());
        }
    }

    /// From now on the volume gets each view, beginning with all that is known.
    pub(super) fn add_volume(&self, volume: &mpsc::UnboundedSender<Command>) {
        let mut state = self.inner.lock();
        state.volumes.retain(|known| known.strong_count() > 0);
        state.volumes.push(volume.downgrade());
        // An engine that has ended already needs no view.
        let _ = volume.send(Command::View(state.view.clone(), state.routes.clone()));
    }
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster").field("id", &self.inner.id).finish_non_exhaustive()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(follower) = self.lock().follower.take() {
            follower.abort();
        }
    }
}

impl Inner {
    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Until nothing is left to report.
    async fn ask_all(self: Arc<Self>) {
        loop {
            let osds: Vec<OsdId> = std::mem::take(&mut self.lock().unreachable).into_iter().collect();
            if !osds.is_empty() && self.lock().osd_warning.take_turn() {
                tracing::warn!(?osds, "OSDs that are up do not answer; requesting other primaries");
            }
            let revision = self.lock().view.revision;
            match self.control.request_anywhere(ControlRequest::OsdsUnreachable { osds, revision }).await {
                Ok(ControlReply::View(view)) => self.on_view(*view),
                Ok(_) => self.on_no_view(&wrong_answer("a view")),
                Err(error) => self.on_no_view(&error),
            }
            tokio::time::sleep(ROUND_PAUSE).await;
            let mut state = self.lock();
            state.is_asking_all = !state.unreachable.is_empty();
            if !state.is_asking_all {
                return;
            }
        }
    }

    /// The watch goes on trying, and volumes ask again.
    fn on_no_view(&self, error: &ControlClientError) {
        if self.lock().mds_warning.take_turn() {
            tracing::warn!(%error, "cannot refresh the cluster view");
        }
    }

    fn on_view(&self, difference: ClusterView) {
        let mut state = self.lock();
        if difference.revision <= state.view.revision {
            return;
        }
        let difference = Arc::new(difference);
        let mut view = ClusterView::clone(&state.view);
        if view.apply(ClusterView::clone(&difference)) {
            state.routes = Arc::new(state.routes.after(&difference));
        }
        self.terms_revision.send_if_modified(|known| std::mem::replace(known, view.terms_revision) != *known);
        state.view = Arc::new(view);
        let routes = state.routes.clone();
        state.volumes.retain(|volume| {
            volume
                .upgrade()
                .is_some_and(|volume| volume.send(Command::View(difference.clone(), routes.clone())).is_ok())
        });
    }
}

/// The metadata service answered something else than what was asked for.
pub(super) fn wrong_answer(expected: &str) -> ControlClientError {
    ControlError::Invalid(format!("unexpected reply from the metadata service; expected {expected}")).into()
}

/// Hands on what the watch brings, and asks at once when a volume wants to know. Both at a time: the node that is asked may
/// hang for as long as a request may take, while the watch has another one.
async fn follow(cluster: std::sync::Weak<Inner>, mut views: mpsc::Receiver<ClusterView>, wanted: Arc<Notify>) {
    let mut asked: Option<ReplyFuture<'static>> = None;
    loop {
        tokio::select! {
            view = views.recv() => {
                let Some(cluster) = cluster.upgrade() else { return };
                match view {
                    Some(view) => cluster.on_view(view),
                    None => views = cluster.control.watch(cluster.lock().view.revision),
                }
            }
            () = wanted.notified(), if asked.is_none() => {
                let Some(cluster) = cluster.upgrade() else { return };
                let (control, revision) = (cluster.control.clone(), cluster.lock().view.revision);
                let request = ControlRequest::ViewSince { revision };
                cluster.lock().asked_at = Some(Instant::now());
                asked = Some(Box::pin(async move { control.request(request).await }));
            }
            answer = answer_to(&mut asked) => {
                asked = None;
                let Some(cluster) = cluster.upgrade() else { return };
                cluster.lock().asked_at = None;
                match answer {
                    Ok(ControlReply::View(view)) => cluster.on_view(*view),
                    Ok(_) => cluster.on_no_view(&wrong_answer("a view")),
                    Err(error) => cluster.on_no_view(&error),
                }
            }
        }
    }
}

/// Never comes while nothing is asked.
async fn answer_to(asked: &mut Option<ReplyFuture<'static>>) -> Result<ControlReply, ControlClientError> {
    match asked {
        Some(asked) => asked.await,
        None => std::future::pending().await,
    }
}
