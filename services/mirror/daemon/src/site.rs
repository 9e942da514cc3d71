//! The connections that all mirror tasks of a process share.

use crate::MirrorError;
use ashlar_client::Cluster;
use ashlar_mirror_link::Links;
use ashlar_wire_control::ControlClient;
use std::sync::Arc;
use tokio::sync::OnceCell;

#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) control: ControlClient,
    pub(crate) links: Links,
    cluster: Arc<OnceCell<Cluster>>,
}

impl Site {
    pub(crate) fn new(control: ControlClient) -> Site {
        Site { links: Links::new(control.clone()), control, cluster: Arc::default() }
    }

    /// A process watches the cluster's view only from its first transfer on.
    pub(crate) async fn cluster(&self) -> Result<&Cluster, MirrorError> {
        Ok(self.cluster.get_or_try_init(|| Cluster::connect(Arc::new(self.control.clone()))).await?)
    }
}
