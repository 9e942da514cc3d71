//! The parent of an importing volume: an NBD export outside the cluster (docs/internals/sources.md).
//!
//! A request never fails because of the source. It waits until a connection to the right contents has answered it, or
//! until the import is over, which gives [`BlockError::Fenced`] like any parent that is no longer needed (B3).

mod probe;

pub use probe::{SourceError, probe_source};

use super::cluster::Cluster;
use ashlar_driver_nbd::client::{Client, ClientError};
use ashlar_types::control::{BaseLayer, ControlError, ControlReply, ControlRequest};
use ashlar_types::source::Source;
use ashlar_types::{
    BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, CHUNK_BYTES, Completions, DeviceInfo, Extent,
    LayerExtent, LayerPlace,
};
use ashlar_wire_control::ControlClientError;
use probe::REQUEST_TIMEOUT;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Longer, because each attempt reads the whole sample.
const CHANGED_PAUSE: Duration = Duration::from_secs(5);
/// How often an open connection is compared with the source's record.
const CHECK_PERIOD: Duration = Duration::from_secs(60);
/// Without the metadata service, the last known address is used.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
enum Link {
    Connecting,
    Up(Arc<Client>),
    Gone,
}

#[derive(Debug)]
struct Shared {
    base: BaseLayer,
    source: watch::Sender<Source>,
    link: watch::Sender<Link>,
    /// Why requests wait.
    trouble: watch::Sender<Option<SourceError>>,
    /// The present connection is no longer trusted.
    reconnect: Notify,
}

#[derive(Debug)]
pub(super) struct SourceDisk {
    shared: Arc<Shared>,
    runtime: Handle,
    keeper: AbortHandle,
}

impl SourceDisk {
    /// Connects in the background, so that a volume opens, and serves what it has, while its source is down.
    pub(super) fn start(cluster: &Cluster, base: BaseLayer, source: Source) -> Arc<SourceDisk> {
        let shared = Arc::new(Shared {
            base,
            source: watch::Sender::new(source),
            link: watch::Sender::new(Link::Connecting),
            trouble: watch::Sender::new(None),
            reconnect: Notify::new(),
        });
        let keeper = tokio::spawn(shared.clone().keep_connected(cluster.clone())).abort_handle();
        Arc::new(SourceDisk { shared, runtime: Handle::current(), keeper })
    }

    pub(super) fn is_gone(&self) -> bool {
        matches!(*self.shared.link.borrow(), Link::Gone)
    }

    pub(super) fn trouble(&self) -> Option<String> {
        let error = self.shared.trouble.borrow().clone()?;
        Some(format!("cannot read {}: {error}", self.shared.source.borrow().describe()))
    }

    /// Returns once the source has been found unchanged, or is no longer needed.
    pub(super) async fn confirm(&self) {
        let source = || self.shared.source.borrow().clone();
        let _ = self.shared.retry(|client| async move { probe::check(&client, &source()).await }).await;
    }
}

impl Drop for SourceDisk {
    fn drop(&mut self) {
        self.keeper.abort();
        self.shared.link.send_replace(Link::Gone);
    }
}

impl Shared {
    async fn keep_connected(self: Arc<Shared>, cluster: Cluster) {
        loop {
            let source = self.source.borrow().clone();
            let error = match probe::open(&source, cluster.control().credentials()).await {
                // The disk may have been reused after the import, while this process was connecting.
                Ok(_) if !self.look_up(&cluster).await => break,
                Ok(client) => {
                    self.trouble.send_replace(None);
                    self.link.send_replace(Link::Up(client.clone()));
                    let error = self.supervise(&cluster, &client, &source).await;
                    self.link.send_replace(Link::Connecting);
                    error
                }
                Err(error) => Some(error),
            };
            let pause = if error == Some(SourceError::Changed) { CHANGED_PAUSE } else { RETRY_PAUSE };
            error.into_iter().for_each(|error| self.report(error));
            sleep(pause).await;
            if !self.look_up(&cluster).await {
                break;
            }
        }
        self.link.send_replace(Link::Gone);
    }

    /// Returns when the connection has to be replaced.
    async fn supervise(&self, cluster: &Cluster, client: &Arc<Client>, source: &Source) -> Option<SourceError> {
        while *self.source.borrow() == *source {
            tokio::select! {
                error = client.failure() => return Some(error.into()),
                () = self.reconnect.notified() => return None,
                () = sleep(CHECK_PERIOD) => {}
            }
            if !self.look_up(cluster).await {
                return None;
            }
            if let Err(error) = probe::check(client, source).await {
                return Some(error);
            }
        }
        None
    }

    /// Learns the source's present address. Returns whether the source is still needed.
    async fn look_up(&self, cluster: &Cluster) -> bool {
        let request = ControlRequest::BaseGrant { volume: self.base.volume, layer: self.base.layer };
        match timeout(LOOKUP_TIMEOUT, cluster.control().request(request)).await {
            Ok(Ok(ControlReply::Source(source))) => drop(self.source.send_replace(*source)),
            Ok(Err(ControlClientError::Refused(ControlError::NotFound { .. }))) => return false,
            _ => {}
        }
        true
    }

    fn report(&self, error: SourceError) {
        if self.trouble.send_replace(Some(error.clone())).as_ref() != Some(&error) {
            tracing::warn!(source = self.source.borrow().describe(), %error, "cannot read the source of an import");
        }
    }

    async fn retry<T, F: Future<Output = Result<T, SourceError>>>(
        &self,
        request: impl Fn(Arc<Client>) -> F,
    ) -> Result<T, BlockError> {
        let (mut link, mut has_failed) = (self.link.subscribe(), false);
        loop {
            let found = link.wait_for(|link| !matches!(link, Link::Connecting)).await.map(|link| link.clone());
            let Ok(Link::Up(client)) = found else { return Err(BlockError::Fenced) };
            let result = tokio::select! {
                result = timeout(REQUEST_TIMEOUT, request(client)) => result.unwrap_or(Err(SourceError::Timeout)),
                _ = link.changed() => continue,
            };
            match result {
                Ok(value) => {
                    if has_failed {
                        self.trouble.send_replace(None);
                    }
                    return Ok(value);
                }
                // A server fails requests while its own storage is away. Its other blocks may still be readable.
                Err(error @ SourceError::Nbd(ClientError::Failed(_))) => self.report(error),
                Err(error) => {
                    self.report(error);
                    self.reconnect.notify_waiters();
                }
            }
            has_failed = true;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Covers at least a chunk's worth of the range, as a clone's core expects.
    async fn extents(&self, offset: u64, len: u64) -> Result<Vec<Extent>, BlockError> {
        let (mut extents, mut known) = (Vec::new(), 0);
        while known < len.min(CHUNK_BYTES.into()) {
            let more =
                self.retry(|client| async move { Ok(client.extents(offset + known, len - known).await?) }).await?;
            known += more.iter().map(|extent| extent.len).sum::<u64>();
            extents.extend(more);
        }
        Ok(extents)
    }

    async fn perform(&self, op: BlockOp) -> Result<BlockReply, BlockError> {
        match op {
            BlockOp::Read { offset, len } => {
                let data = self.retry(|client| async move { Ok(client.read(offset, len).await?) }).await?;
                Ok(BlockReply::Data(vec![data]))
            }
            BlockOp::Extents { offset, len } => self.extents(offset, len).await.map(BlockReply::Extents),
            BlockOp::Layers { offset, len, .. } => {
                let layer = LayerPlace { id: self.base.layer, depth: 0 };
                let in_layer =
                    |it: Extent| LayerExtent { len: it.len, layer: (!it.zero).then_some(layer), has_data: !it.zero };
                Ok(BlockReply::Layers(self.extents(offset, len).await?.into_iter().map(in_layer).collect()))
            }
            _ => Err(BlockError::ReadOnly),
        }
    }
}

impl BlockDevice for SourceDisk {
    fn info(&self) -> DeviceInfo {
        DeviceInfo {
            size: self.shared.base.size,
            sector_size: Default::default(),
            read_only: true,
            description: self.shared.source.borrow().describe(),
        }
    }

    fn submit(&self, BlockRequest { tag, op }: BlockRequest, completions: &Arc<dyn Completions>) {
        // A waiting request must not keep this disk alive, or it would connect for ever after its volume has closed.
        let (shared, completions) = (self.shared.clone(), Arc::downgrade(completions));
        self.runtime.spawn(async move {
            let result = shared.perform(op).await;
            if let Some(completions) = completions.upgrade() {
                completions.complete(tag, result);
            }
        });
    }
}
