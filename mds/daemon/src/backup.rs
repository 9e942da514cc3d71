//! The folder of a node that does not run: its state taken out, or a restored one put in.

use crate::{MdsConfig, MdsError, store};
use ashlar_mds_core::node::{MetadataNode, NodeError, NodeEvent};
use ashlar_trust::Credentials;
use ashlar_types::Tick;

pub use crate::keys::rewraps::Rewraps;
pub use ashlar_mds_core::state::{ClusterState, Command, Finding, FormatError, decode_survey, encode_survey};

/// All that this node has, which needs no majority.
pub fn salvage(config: &MdsConfig) -> Result<ClusterState, MdsError> {
    let opened = store::open_existing(&config.check()?)?;
    Ok(opened.durable.newest_state(&opened.node_config)?)
}

/// Whether this node is the only member of its group after the whole log, committed or not.
pub fn is_only_node(config: &MdsConfig) -> Result<bool, MdsError> {
    let store::Opened { mut durable, node_config, .. } = store::open_existing(&config.check()?)?;
    durable.hard_state.commit = durable.entries.last().map_or(durable.snapshot.index, |entry| entry.index);
    let mut node = MetadataNode::restore(node_config, durable)?;
    // The first step applies the log. Its writes and messages are dropped.
    node.step(Tick(0), NodeEvent::Timer, &mut Vec::new());
    Ok(node.members().ids().eq([node.id()]))
}

/// Makes the node's folder that of a group of one with this state, whole or not at all.
pub fn restore(config: &MdsConfig, state: &ClusterState) -> Result<(), MdsError> {
    let settings = config.check()?;
    // The configuration of `init` names its cluster only through the certificate. Lost credentials do not prevent a restore.
    let certified = config.credentials.as_deref().and_then(|path| Credentials::load(path).ok());
    let cluster = settings.cluster.or(certified.map(|own| own.identity().cluster));
    if let Some(expected) = cluster.filter(|cluster| *cluster != state.cluster()) {
        return Err(NodeError::Cluster { expected, found: state.cluster() }.into());
    }
    if settings.is_witness {
        return Err(MdsError::Witness);
    }
    if settings.peers.len() > 1 {
        return Err(MdsError::NotAlone);
    }
    Ok(store::restore(&settings, state)?)
}
