//! The connections that all mirror tasks of a process share.

use crate::{MirrorError, messages};
use ashlar_client::Cluster;
use ashlar_mirror_link::{Connection, Links};
use ashlar_types::Name;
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

    /// Connects to a peer, and refuses one whose level is too low.
    pub(crate) async fn connect_checked(&self, peer: &Name) -> Result<Connection, MirrorError> {
        let mut connection = self.links.connect(peer).await?;
        messages::check_level(&mut connection).await?;
        Ok(connection)
    }

    /// A process watches the cluster's view only from its first transfer on.
    pub(crate) async fn cluster(&self) -> Result<&Cluster, MirrorError> {
        Ok(self.cluster.get_or_try_init(|| Cluster::connect(Arc::new(self.control.clone()))).await?)
    }
}
