//! The folder of a node that does not run: its state taken out, or a restored one put in.

use crate::{MdsConfig, MdsError, store};
use ashlar_mds_core::node::NodeError;

pub use ashlar_mds_core::state::{ClusterState, Finding, FormatError, decode_survey, encode_survey};

/// All that this node has, which needs no majority.
pub fn salvage(config: &MdsConfig) -> Result<ClusterState, MdsError> {
    let opened = store::open_existing(&config.check()?)?;
    Ok(opened.durable.newest_state(&opened.node_config)?)
}

/// Makes the node's folder that of a group of one with this state, whole or not at all.
pub fn restore(config: &MdsConfig, state: &ClusterState) -> Result<(), MdsError> {
    let settings = config.check()?;
    if let Some(expected) = settings.cluster.filter(|cluster| *cluster != state.cluster()) {
        return Err(NodeError::Cluster { expected, found: state.cluster() }.into());
    }
    if settings.peers.len() > 1 {
        return Err(MdsError::NotAlone);
    }
    Ok(store::restore(&settings, state)?)
}
