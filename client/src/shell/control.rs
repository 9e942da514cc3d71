use ashlar_trust::Credentials;
use ashlar_types::Revision;
use ashlar_types::control::ControlRequest;
use ashlar_types::view::ClusterView;
use ashlar_wire_control::{ControlClient, ReplyFuture};
use tokio::sync::mpsc;

/// What the library asks of the metadata service. Only what may be asked twice.
pub trait Control: Send + Sync + 'static {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_>;

    /// For what any node answers, where the leader may be out of reach.
    fn request_anywhere(&self, request: ControlRequest) -> ReplyFuture<'_> {
        self.request(request)
    }

    /// Views from `from` on, each a difference, for as long as the receiver lives. Called within a tokio runtime.
    fn watch(&self, from: Revision) -> mpsc::Receiver<ClusterView>;

    /// Who this process is, also for OSDs where the data path has TLS.
    fn credentials(&self) -> Option<&Credentials> {
        None
    }
}

impl Control for ControlClient {
    fn request_anywhere(&self, request: ControlRequest) -> ReplyFuture<'_> {
        ControlClient::request_anywhere(self, request)
    }

    fn credentials(&self) -> Option<&Credentials> {
        ControlClient::credentials(self)
    }

    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        ControlClient::request(self, request)
    }

    fn watch(&self, from: Revision) -> mpsc::Receiver<ClusterView> {
        ControlClient::watch(self, from)
    }
}
