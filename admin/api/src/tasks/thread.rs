//! Keeps hashing, encryption and a repository that hangs away from the threads that serve requests.

use crate::error::{Error, ErrorCode, Result};
use std::sync::LazyLock;
use tokio::runtime::{Builder, Runtime};

/// The size of a main thread's stack, on which the command line runs the same code.
const STACK_BYTES: usize = 8 << 20;

/// It is never dropped, because connections that it has opened to the metadata service are shared with all requests.
static RUNTIME: LazyLock<std::io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(2).thread_name("tasks").enable_all().build());

/// Starts `work`, whose future need not be `Send`. The caller must limit how many run at once.
pub fn on_own_thread(work: impl AsyncFnOnce() + Send + 'static) -> Result<()> {
    let failed = |error: &std::io::Error| Error::new(ErrorCode::Unavailable, format!("Cannot start a thread: {error}"));
    let runtime = RUNTIME.as_ref().map_err(failed)?;
    let thread = std::thread::Builder::new().name("task".into()).stack_size(STACK_BYTES);
    thread.spawn(move || runtime.block_on(work())).map(drop).map_err(|error| failed(&error))
}
