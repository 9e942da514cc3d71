//! The handle by which the daemon talks to the thread that owns the node and its disk (driver.rs). A few frequent
//! requests need no thread: see [`NodeHandle::take_at_once`].

mod driver;

pub(crate) use driver::start;

use crate::admission::{Admission, is_bulk_report};
use crate::caller::{Caller, Denial, Revocations};
use crate::heartbeats::Pace;
use crate::sealing::Sealer;
use crate::store::SpaceStatus;
use ashlar_mds_core::node::{MetadataNode, NodeEvent};
use ashlar_mds_core::state::ClusterState;
use ashlar_trust::Identity;
use ashlar_trust::replacement::Replacement;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::view::ClusterView;
use ashlar_types::{Duration, Level, MdsId, Revision};
use driver::Driver;
use std::sync::mpsc::{SyncSender, TrySendError};
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};

/// What the node said, unless the caller was not allowed to ask.
pub(crate) type Answer = Result<Result<ControlReply, ControlError>, Denial>;

pub(crate) enum Input {
    Event(NodeEvent),
    Request { caller: Caller, user: Option<String>, request: ControlRequest, waiter: Waiter },
    View { since: Revision, answer: oneshot::Sender<ClusterView> },
    RaftStatus(oneshot::Sender<RaftStatus>),
    Inspect(Box<dyn FnOnce(&ClusterState) + Send>),
    Stop,
}

pub(crate) struct Waiter {
    answer: oneshot::Sender<Answer>,
    /// Held until the reply, even if the caller gives up: the work goes on.
    _permit: Option<OwnedSemaphorePermit>,
}

pub(crate) struct RaftStatus {
    pub(crate) is_leader: bool,
    pub(crate) leader: Option<MdsId>,
    pub(crate) term: u64,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) longest_turn: Duration,
}

/// What the node tells everybody.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Published {
    pub(crate) view_revision: Revision,
    /// Whether it leads and serves. The daemon's own tasks wait for that.
    pub(crate) is_leader: bool,
    /// Whether it leads a cluster that is below [`Level::OLDEST`].
    pub(crate) needs_finish: bool,
    pub(crate) level: Level,
    /// The address of another node that leads.
    pub(crate) leader: Option<String>,
    /// Changes when the group's nodes are others, or elsewhere.
    pub(crate) nodes_changed: u64,
    pub(crate) revocations: Revocations,
}

impl Published {
    fn of(node: &MetadataNode, revocations: Revocations) -> Published {
        Published {
            view_revision: node.state().view_revision(),
            is_leader: node.is_leader() && node.halted_by().is_none() && !node.needs_finish(),
            needs_finish: node.needs_finish() && node.check_up_to_date().is_ok(),
            level: node.state().level(),
            leader: node.leader_address(),
            nodes_changed: node.nodes_changed(),
            revocations,
        }
    }

    /// Refuses what only a leader that serves may answer.
    pub(crate) fn check_leader(&self) -> Result<(), ControlError> {
        if self.needs_finish {
            return Err(ControlError::needs_finish(self.level));
        }
        if self.is_leader { Ok(()) } else { Err(ControlError::NotLeader { leader: self.leader.clone() }) }
    }

    /// Refuses a program that would misread the view, and what its peers say. Only a leader names the cause, which ends
    /// a daemon: this node may be the one that was upgraded by mistake, beside a leader that still serves the caller.
    pub(crate) fn check_program(&self, supported: Level) -> Result<(), ControlError> {
        if supported >= self.level.max(Level::OLDEST) {
            return Ok(());
        }
        if !self.is_leader && !self.needs_finish {
            return self.check_leader();
        }
        Err(ControlError::Invalid(match supported < Level::OLDEST {
            true => crate::level::TOO_OLD.to_owned(),
            false => format!(
                "this binary supports {supported}, and the cluster is at {}; install the newer version",
                self.level
            ),
        }))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct NodeHandle {
    inputs: SyncSender<Input>,
    published: watch::Receiver<Published>,
    /// Never changes, and closes when the node stops.
    running: watch::Receiver<()>,
    admission: Arc<Admission>,
    pace: Arc<Pace>,
    driver: Weak<Mutex<Driver>>,
    space: Arc<SpaceStatus>,
    sealer: Sealer,
}

impl NodeHandle {
    pub(crate) fn sealer(&self) -> &Sealer {
        &self.sealer
    }

    pub(crate) fn pace(&self) -> &Pace {
        &self.pace
    }

    pub(crate) async fn stopped(&self) {
        let _ = self.running.clone().changed().await;
    }

    pub(crate) async fn request(&self, caller: Caller, request: ControlRequest) -> Answer {
        self.request_for(caller, None, request).await
    }

    /// `user` is the person for whom the caller claims to act.
    pub(crate) async fn request_for(&self, caller: Caller, user: Option<String>, request: ControlRequest) -> Answer {
        if self.space.is_waiting() {
            // The caller goes on to another node.
            return Ok(Err(ControlError::NotLeader { leader: None }));
        }
        let permit = match self.admission.admit(&caller, &request).await {
            Ok(permit) => permit,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let (answer, answered) = oneshot::channel();
        let waiter = Waiter { answer, _permit: permit };
        let taken = match self.take_at_once(Input::Request { caller, user, request, waiter }) {
            Some(input) => self.inputs.try_send(input),
            None => Ok(()),
        };
        match taken {
            Ok(()) => answered.await.unwrap_or(Ok(Err(ControlError::Undecided))),
            Err(TrySendError::Full(_)) => Ok(Err(ControlError::Busy)),
            Err(TrySendError::Disconnected(_)) => Ok(Err(ControlError::NotLeader { leader: None })),
        }
    }

    /// Steps an idle node on the caller's thread, and returns the input otherwise. Waking the node's thread and being woken
    /// by it takes longer than a heartbeat, a report, or the volume API's read of one page (docs/decisions/041-records.md).
    /// Nothing else is done here, since a long step would keep the network's thread from answering pings.
    fn take_at_once(&self, input: Input) -> Option<Input> {
        use ControlRequest as R;
        let is_brief = match &input {
            Input::Request { request: request @ R::OsdHeartbeat(_), .. } => !is_bulk_report(request),
            Input::Request { request, .. } => matches!(request, R::RecordsSince { .. } | R::DaemonReport(_)),
            _ => false,
        };
        if is_brief
            && let Some(driver) = self.driver.upgrade()
            && let Ok(mut driver) = driver.try_lock()
            && driver.is_idle()
        {
            driver.take(input);
            if !driver.unsynced.is_empty() {
                self.event(NodeEvent::Timer);
            }
            return None;
        }
        Some(input)
    }

    pub(crate) fn admit<'a>(&self, caller: &'a Caller) -> Result<Option<&'a Identity>, Denial> {
        caller.admit(&self.published.borrow().revocations)
    }

    /// The latest CA replacement, as far as this node has applied the log.
    pub(crate) fn replacement(&self) -> Option<Arc<Replacement>> {
        self.published.borrow().revocations.replacement()
    }

    /// `None` when the node has stopped, or has too much to do.
    pub(crate) async fn view_since(&self, since: Revision) -> Option<ClusterView> {
        let (answer, answered) = oneshot::channel();
        self.inputs.try_send(Input::View { since, answer }).ok()?;
        answered.await.ok()
    }

    /// `None` when the node has stopped or is overloaded.
    pub(crate) async fn raft_status(&self) -> Option<RaftStatus> {
        let (answer, answered) = oneshot::channel();
        self.inputs.try_send(Input::RaftStatus(answer)).ok()?;
        answered.await.ok()
    }

    /// Reads the state as far as this node has applied it. `None` when the node has stopped or is overloaded.
    pub(crate) async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&ClusterState) -> T + Send + 'static,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.inputs.try_send(Input::Inspect(Box::new(move |state| drop(answer.send(read(state)))))).ok()?;
        answered.await.ok()
    }

    /// Events that may be lost are, where too many wait.
    pub(crate) fn event(&self, event: NodeEvent) {
        let _ = self.inputs.try_send(Input::Event(event));
    }

    pub(crate) fn published(&self) -> watch::Receiver<Published> {
        self.published.clone()
    }

    pub(crate) fn stop(&self) {
        self.space.stop_waiting();
        // Where the queue is full the thread is behind, not gone: it takes this as soon as it has room.
        let inputs = self.inputs.clone();
        std::thread::spawn(move || drop(inputs.send(Input::Stop)));
    }
}
