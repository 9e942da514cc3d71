//! The gateway's entry points, and the threads and process settings that it runs with.

use crate::config::GatewayConfig;
use crate::error::GatewayError;
use crate::fd_store;
use crate::restart::parcel::Parcel;
use crate::restart::{self, Invocation};
use crate::serve::serve;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};

/// Four times NBD's connections, for iSCSI, vhost-user and the copies of a hand-over. It takes the kernel 128 KiB.
const DESCRIPTORS_EXPECTED: i32 = 16_384;

/// Runs a gateway on its own threads, and blocks until `shutdown` has completed and the volumes are closed.
///
/// It changes nothing process-wide, so the gateway cannot be restarted in place. It waits for an unreachable metadata
/// service without a timeout.
pub fn run(config: GatewayConfig, shutdown: impl Future<Output = ()>) -> Result<(), GatewayError> {
    runtime()?.block_on(serve(config, None, None, fd_store::Kept::default(), shutdown)).map(drop)
}

/// Like [`run`], for a process that is nothing but a gateway. It also raises the limit of open files, keeps the NBD
/// listeners with the service manager, and replaces the process as `invocation` says when a restart is requested.
///
/// Call it before starting other runtimes: it removes the service manager's variables from the environment.
pub fn run_as_process(
    config: GatewayConfig,
    invocation: &Invocation,
    shutdown: impl Future<Output = ()>,
) -> Result<(), GatewayError> {
    raise_open_files_limit();
    grow_descriptor_table();
    let inherited = invocation.takes_over.then(|| Parcel::unpack(std::io::stdin())).transpose();
    let inherited =
        inherited.map_err(|source| GatewayError::System { what: "cannot take connections over", source })?;
    let kept = fd_store::take();
    // It is not wound up before a restart: that would wait for every thread.
    let runtime = runtime()?;
    let served = runtime.block_on(serve(config, Some(invocation), inherited, kept, shutdown));
    fd_store::release();
    match served? {
        Some(parcel) => Err(restart::execute(invocation, &parcel)),
        None => Ok(()),
    }
}

pub(crate) fn runtime() -> Result<Runtime, GatewayError> {
    let runtime = Builder::new_multi_thread().worker_threads(threads()).enable_all().build();
    runtime.map_err(|source| GatewayError::System { what: "cannot start threads", source })
}

/// For handshakes, jobs and the control plane: half of the processors. Volumes have I/O threads of their own.
fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2)
}

/// Each connection is a descriptor, and the usual soft limit is 1024.
fn raise_open_files_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
}

/// The kernel doubles the table whenever it is full, and in a process with threads waits for an RCU grace period then (`expand_fdtable`): 6 to 13 ms in
/// which the thread that accepts serves no guest. So it gets its size before there are threads. It never shrinks.
fn grow_descriptor_table() {
    let allowed = getrlimit(Resource::Nofile).current.and_then(|limit| i32::try_from(limit).ok());
    let last = allowed.unwrap_or(i32::MAX).min(DESCRIPTORS_EXPECTED) - 1;
    if let Err(error) = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), last) {
        tracing::debug!(%error, "cannot preallocate the file descriptor table");
    }
}
