//! A second copy of the state, for the work that grows with the cluster: long lists, plans, backups and snapshots. The
//! shell runs it on another thread, so that this work delays neither Raft nor heartbeats.
//! N6: the reader gets every command and request in the node's order, so it answers from the same state as the node would.

use super::{MetadataNode, NodeEvent};
use crate::state::{ClusterState, Command};
use ashlar_types::control::{ControlRequest, ListKind};

const SHORT_PAGE_MAX: u32 = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReaderTask {
    /// The node has installed a snapshot from its leader.
    Replace(Box<ClusterState>),
    Apply {
        index: u64,
        command: Box<Command>,
    },
    Query {
        id: u64,
        request: Box<ControlRequest>,
    },
    Snapshot {
        index: u64,
    },
}

#[derive(Debug)]
pub struct Reader {
    state: ClusterState,
}

impl Reader {
    /// Returns the event that the node has to get, if any.
    pub fn step(&mut self, task: ReaderTask) -> Option<NodeEvent> {
        match task {
            ReaderTask::Replace(state) => self.state = *state,
            // The node has replied with its own result.
            ReaderTask::Apply { index, command } => drop(self.state.apply(index, *command)),
            ReaderTask::Query { id, request } => {
                let result = self.state.query(&request).expect("a bulk read is answered from the state");
                return Some(NodeEvent::Queried { id, result: Box::new(result) });
            }
            ReaderTask::Snapshot { index } => {
                return Some(NodeEvent::SnapshotEncoded { index, data: self.state.encode_checked() });
            }
        }
        None
    }
}

/// Whether the request is a read whose cost follows the size of the cluster.
pub fn is_bulk_read(request: &ControlRequest) -> bool {
    use ControlRequest as R;
    if let R::ListPage(query) = request {
        // Only these lists have an index, which spares a short page the search through all volumes.
        return match query.kind {
            ListKind::Overwrites => false,
            ListKind::Attachments => query.pool.is_some() || query.limit > SHORT_PAGE_MAX,
            _ => true,
        };
    }
    matches!(
        request,
        R::AttachmentList { gateway: None }
            | R::BinList
            | R::LockList { volume: None, .. }
            | R::MdsBackup
            | R::MovePlan { .. }
            | R::PoolPlan { .. }
            | R::ScheduledList { .. }
            | R::SnapshotGroupList
            | R::SnapshotList { volume: None }
            | R::VolumeList
    )
}

impl MetadataNode {
    /// From now on, the node hands this work out as [`NodeAction::Reader`](super::NodeAction::Reader). Without a reader,
    /// it does the work itself. Call this before the first event.
    pub fn start_reader(&mut self) -> Reader {
        assert!(self.next_tick.is_none(), "N6: the reader misses no command");
        self.has_reader = true;
        Reader { state: self.state.clone() }
    }
}
