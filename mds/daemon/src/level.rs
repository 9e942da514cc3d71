//! What the daemon says and asks while its node is below [`Level::OLDEST`] (U3 and U4 in the node's level.rs).

use crate::node_thread::NodeHandle;
use ashlar_mds_core::node::NodeEvent;
use ashlar_mds_core::state::ClusterState;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::{Level, MdsId};
use ashlar_wire_control::ControlClient;
use std::time::Duration;

/// The cause with which a program below [`Level::OLDEST`] is refused.
pub(crate) const TOO_OLD: &str =
    "this binary is older than release 0.4.0, which the metadata service does not support; install the newer version";

const PERIOD: Duration = Duration::from_secs(1);

/// Runs until the node stops. A node may merely lack the raise: if it was down meanwhile, or has been sent a snapshot
/// from before it. Release 0.4.0 may then lead, and the node must listen to it in order to catch up.
pub(crate) async fn run(id: MdsId, node: NodeHandle, client: ControlClient) {
    let (mut published, mut has_logged) = (node.published(), false);
    while published.wait_for(|now| now.level < Level::OLDEST).await.is_ok() {
        // What is published at the start is the snapshot's level. This waits for the replay of the log.
        if let Some(level) = node.inspect(ClusterState::level).await.filter(|level| *level < Level::OLDEST) {
            match client.request_within(ControlRequest::LevelStatus, PERIOD).await {
                Ok(ControlReply::Levels(report)) if report.cluster >= Level::OLDEST => {
                    node.event(NodeEvent::RaiseReported);
                }
                _ if std::mem::replace(&mut has_logged, true) => {}
                _ => tracing::error!(
                    mds = id.0,
                    "the cluster is at {level}, and this version serves from {}. Start this version on all metadata \
                     nodes, and run `ashlar upgrade finish`; the other daemons wait until then. Before that, the \
                     previous version can still start this node",
                    Level::OLDEST
                ),
            }
        }
        tokio::time::sleep(PERIOD).await;
    }
}

pub(crate) fn log_old_peer(id: MdsId, peer: MdsId, supported: Level, cluster: Level) {
    let advice = match cluster < Level::OLDEST {
        true => {
            "To keep the cluster serving, start the previous version on this node again, and finish the upgrade with \
             0.4.0 first. Or stop the cluster, install this version everywhere and run `ashlar upgrade finish`"
        }
        false => "Install the newer version there",
    };
    tracing::error!(
        mds = id.0,
        "{peer} runs an older version, which supports {supported}, and this node is at {cluster}, so it exchanges no \
         Raft messages with {peer}. {advice}"
    );
}
