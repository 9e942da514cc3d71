//! Connects the scheduler to the metadata service, the OSDs and the clock.

use crate::repository::Store;
use ashlar_client::{Cluster, Observer};
use ashlar_schedule_core::tiering::Space;
use ashlar_schedule_core::{Host, Metadata, Repository, RequestError};
use ashlar_types::control::{ControlReply, ControlRequest, ScheduledSnapshot};
use ashlar_wire_control::ControlClient;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const GIVE_WAY_PAUSE: Duration = Duration::from_millis(100);
/// A query waits for as long as a PG is down.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Each query has its own connections to the OSDs.
const QUERIES_MAX: usize = 8;

/// The metadata service of a running cluster.
#[derive(Clone, Debug)]
pub struct Service(pub ControlClient);

impl Metadata for Service {
    async fn give_way(&self) {
        tokio::time::sleep(GIVE_WAY_PAUSE).await;
    }

    async fn request(&self, request: ControlRequest) -> Result<ControlReply, RequestError> {
        // Boxed, because this large future would be part of every other one.
        Ok(Box::pin(self.0.request_within(request, REQUEST_TIMEOUT)).await?)
    }
}

pub(crate) struct Site {
    pub(crate) service: Service,
    pub(crate) store: Option<Store>,
}

impl Metadata for Site {
    async fn give_way(&self) {
        self.service.give_way().await;
    }

    async fn request(&self, request: ControlRequest) -> Result<ControlReply, RequestError> {
        self.service.request(request).await
    }
}

impl Host for Site {
    fn now(&self) -> u64 {
        ashlar_trust::unix_now()
    }

    async fn sleep(&self, millis: u64) {
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }

    async fn unwritten_since(&self, snapshots: &[&ScheduledSnapshot]) -> Option<Vec<bool>> {
        let cluster = Cluster::connect(Arc::new(self.service.0.clone())).await.ok()?;
        let mut unwritten = Vec::new();
        for part in snapshots.chunks(QUERIES_MAX) {
            let mut queries = JoinSet::new();
            for snapshot in part {
                let (cluster, snapshot) = (cluster.clone(), (*snapshot).clone());
                queries.spawn(async move { (is_unwritten(&cluster, &snapshot).await, snapshot) });
            }
            for (answer, snapshot) in tokio::time::timeout(QUERY_TIMEOUT, queries.join_all()).await.ok()? {
                match answer {
                    Ok(is_unwritten) => unwritten.extend(is_unwritten.then_some(snapshot.id)),
                    Err(error) => {
                        let volume = snapshot.volume_name;
                        tracing::info!(%volume, %error, "cannot check a volume for changes; assuming that it has some");
                    }
                }
            }
        }
        Some(snapshots.iter().map(|snapshot| unwritten.contains(&snapshot.id)).collect())
    }

    fn repository(&self) -> Option<&impl Repository> {
        self.store.as_ref()
    }

    async fn space(&self) -> Result<Space, RequestError> {
        crate::space::measure(self).await
    }
}

async fn is_unwritten(cluster: &Cluster, since: &ScheduledSnapshot) -> Result<bool, Box<dyn Error + Send + Sync>> {
    let observer = Observer::open_above(cluster, &since.volume_name.clone().into(), since.layer).await?;
    let state = observer.state();
    if state.id.volume != since.volume || state.size != since.size || !state.layers.contains(&since.layer) {
        return Ok(false);
    }
    let mut offset = 0;
    while offset < since.size {
        for extent in observer.layers(offset, since.size - offset).await? {
            // A discard has a layer too, but no data.
            if extent.layer.is_some() {
                return Ok(false);
            }
            offset += extent.len;
        }
    }
    Ok(true)
}
