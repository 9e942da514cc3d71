//! The metadata service, as an instance asks it.

use super::Service;
use ashlar_backup::{Metadata, ReplyFuture};
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_wire_control::{ControlClient, ControlClientError};
use std::future::Future;
use std::pin::Pin;

pub type ClusterFuture<'a> = Pin<Box<dyn Future<Output = Result<ControlReply, ControlClientError>> + Send + 'a>>;

pub trait Cluster: Send + Sync + 'static {
    fn request(&self, request: ControlRequest) -> ClusterFuture<'_>;
}

impl Cluster for ControlClient {
    fn request(&self, request: ControlRequest) -> ClusterFuture<'_> {
        Box::pin(ControlClient::request(self, request))
    }
}

impl Metadata for Service {
    fn send(&self, request: ControlRequest) -> ReplyFuture<'_> {
        self.cluster().request(request)
    }
}

/// The cluster knows where a gateway serves NBD, but not how: that is asked there.
pub trait NbdProbe: Send + Sync + 'static {
    /// As far as can be found out now. `address`: `HOST:PORT`.
    fn requires_tls<'a>(&'a self, address: &'a str) -> ProbeFuture<'a>;
}

pub type ProbeFuture<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;
