//! Spaces the periodic requests for the sizes of a gateway's volumes, so that many volumes do not load the metadata leader.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

const INTERVAL: Duration = Duration::from_millis(10);

/// A handle; clones are the same.
#[derive(Clone, Default)]
pub struct SizePace(Arc<Mutex<()>>);

impl SizePace {
    /// Callers return one at a time, in the order of their calls.
    pub async fn wait(&self) {
        let _turn = self.0.lock().await;
        tokio::time::sleep(INTERVAL).await;
    }
}
