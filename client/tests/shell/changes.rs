//! Queries for the layers above a snapshot, which use a second session.

use super::{MIB, PATIENCE, Setup};
use ashlar_types::{BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, Completions, LayerId};
use std::sync::{Arc, Mutex};

#[derive(Default)]
struct Results(Mutex<Vec<Result<BlockReply, BlockError>>>);

impl Completions for Results {
    fn complete(&self, _: u64, result: Result<BlockReply, BlockError>) {
        self.0.lock().expect("no panic").push(result);
    }
}

#[tokio::test]
async fn closing_a_volume_fails_its_pending_query_for_changes() {
    let setup = Setup::new(MIB).await;
    let volume = setup.volume().await;
    setup.mds.hang();
    let results = Arc::new(Results::default());
    let completions: Arc<dyn Completions> = results.clone();
    let op = BlockOp::Layers { offset: 0, len: MIB, with_base: false, above: Some(LayerId(3)) };
    volume.submit(BlockRequest { tag: 1, op }, &completions);
    assert!(volume.close(PATIENCE).await.is_some());
    // The runtime has one thread, so this runs every task that the close has woken.
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    let results = results.0.lock().expect("no panic");
    assert!(matches!(results[..], [Err(BlockError::ShuttingDown)]), "{results:?}");
}
