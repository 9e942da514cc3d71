//! One connection: a thread for the front end's messages, and workers for the data path.
//!
//! T1: a connection is parked between two messages, when all requests that were taken are returned. So no message and no request is with
//!     both servers, and none with neither. Messages end first, since one of them may wait for the data path.
//! T2: a connection that is not parked within its [`Patience`] is closed.

use super::announcer::Announcer;
use super::control::Control;
use super::message::MessageError;
use super::parked::{Descriptors, FrontEnd};
use super::session::{Phase, Session};
use super::worker::Worker;
use super::{Disk, Patience, SetupError, Threads};
use crate::protocol::Config;
use ashlar_types::BlockDevice;
use rustix::event::{EventfdFlags, PollFd, PollFlags, eventfd, poll};
use rustix::io::retry_on_intr;
use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tracing::{Instrument, Span};

/// How often the device is asked for its size.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// A front end's time is counted in so many looks rather than by the clock: while this process does not run, it is not the front end that is slow.
const PATIENCE_LOOKS: u32 = 50;

/// Dropping it ends the connection, whatever is in flight.
pub struct Connection {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
    /// From the thread, when it has stopped between two messages.
    silent: oneshot::Receiver<Control>,
    /// Its socket is another server's.
    is_parked: bool,
}

pub struct Shared {
    pub socket: UnixStream,
    pub announcer: Announcer,
    workers: Vec<Worker>,
    /// An eventfd: the thread is to stop between two messages.
    hush: OwnedFd,
    /// Whether the front end has closed the connection while it was served.
    has_left: AtomicBool,
}

impl Connection {
    /// `prepare` has it before any message or request.
    pub fn start(
        socket: tokio::net::UnixStream,
        device: Arc<dyn BlockDevice>,
        disk: &dyn Disk,
        prepare: impl FnOnce(&mut Control) -> Result<(), SetupError>,
    ) -> Result<Connection, SetupError> {
        let failed = |source| SetupError::System { what: "serve a connection", source };
        let socket = socket.into_std().map_err(failed)?;
        socket.set_nonblocking(false).map_err(failed)?;
        let Threads { runtimes, poll_timeout } = disk.threads();
        let runtime = runtimes[0].clone();
        let worker = |runtime| Worker::new(runtime, Session::new(device.clone(), disk.serial(), poll_timeout));
        let shared = Arc::new(Shared {
            socket,
            announcer: Announcer::default(),
            workers: runtimes.into_iter().map(worker).collect(),
            hush: eventfd(0, EventfdFlags::CLOEXEC).map_err(io::Error::from).map_err(failed)?,
            has_left: AtomicBool::new(false),
        });
        let _entered = runtime.enter();
        let mut control = Control::new(shared.clone(), disk.may_migrate());
        prepare(&mut control)?;
        let (runtime, span, (tell, silent)) = (runtime.clone(), Span::current(), oneshot::channel());
        let thread = std::thread::Builder::new().name("vhost-user".to_owned()).spawn(move || {
            // The device is dropped within the runtime if this thread is the last to have it.
            let (_runtime, _span) = (runtime.enter(), span.enter());
            talk(control, tell);
        });
        thread.map_err(failed)?;
        let mut tasks = JoinSet::new();
        tasks.spawn(work(shared.clone()).in_current_span());
        tasks.spawn(watch(shared.clone()));
        Ok(Connection { shared, tasks, silent, is_parked: false })
    }

    /// Whether it only waits for its device: either side has closed the socket.
    pub fn is_ending(&self) -> bool {
        super::listener::has_hung_up(&self.shared.socket)
    }

    pub fn has_left(&self) -> bool {
        self.shared.has_left.load(Ordering::Acquire)
    }

    /// It takes no more requests, and ends when those in flight are returned.
    pub async fn drain(mut self) {
        self.shared.enter(Phase::Draining);
        self.ended().await;
    }

    /// `None` if it is closed instead.
    pub async fn park(mut self, patience: Patience, descriptors: &mut Descriptors) -> Option<FrontEnd> {
        let Ok(at_rest) = tokio::time::timeout(patience.device, self.come_to_rest(patience.front_end)).await else {
            tracing::warn!("closing a vhost-user connection: its volume does not respond");
            return None;
        };
        let before = descriptors.0.len();
        let parked = FrontEnd::of(&at_rest?, descriptors).inspect_err(|error| {
            tracing::warn!(%error, "cannot hand over a vhost-user connection; closing it");
            descriptors.0.truncate(before);
        });
        self.is_parked = parked.is_ok();
        parked.ok()
    }

    /// T1. `None` if it has ended, by itself or since its front end is too slow.
    async fn come_to_rest(&mut self, patience: Duration) -> Option<Control> {
        // It is far from full; and if the thread isn't told, the front end's time runs out.
        let _ = rustix::io::write(&self.shared.hush, &1u64.to_ne_bytes());
        let control = tokio::select! {
            biased;
            control = &mut self.silent => control.ok(),
            () = self.shared.held_up(patience) => {
                tracing::warn!("closing a vhost-user connection: its front end did not finish a message in time");
                None
            }
        };
        self.shared.enter(if control.is_some() { Phase::Parking } else { Phase::Draining });
        self.ended().await;
        control.filter(|_| self.shared.phase() == Phase::Parking)
    }

    /// Returns when it is closed or at rest, and the device has nothing of it any more.
    pub async fn ended(&mut self) {
        self.tasks.join_next().await;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if !self.is_parked {
            self.shared.close();
        }
    }
}

impl Shared {
    pub fn worker_of(&self, queue: usize) -> &Worker {
        &self.workers[queue % self.workers.len()]
    }

    /// Locks each worker's session in turn.
    pub fn sessions(&self) -> impl Iterator<Item = MutexGuard<'_, Session>> {
        self.workers.iter().map(Worker::session)
    }

    /// Returns the configuration with the device's current size, which all workers know before the guest does.
    pub fn config(&self) -> Config {
        let refresh = |mut session: MutexGuard<'_, Session>| {
            session.config.size = session.device.info().size;
            session.config
        };
        self.sessions().map(refresh).min_by_key(|config| config.size).expect("there is a worker")
    }

    fn phase(&self) -> Phase {
        self.sessions().map(|session| session.phase()).max().expect("there is a worker")
    }

    fn enter(&self, phase: Phase) {
        self.workers.iter().for_each(|worker| worker.enter(phase));
    }

    /// Resolves when the front end has used up its time. That stands still while it waits for a queue to stop.
    async fn held_up(&self, patience: Duration) {
        let mut looks = 0;
        while looks < PATIENCE_LOOKS {
            tokio::time::sleep(patience / PATIENCE_LOOKS).await;
            looks += u32::from(!self.sessions().any(|session| session.is_stopping()));
        }
    }

    /// Blocks until a message begins or the thread is to stop; says whether it is.
    fn is_hushed(&self) -> Result<bool, MessageError> {
        let mut asked = [PollFd::new(&self.hush, PollFlags::IN), PollFd::new(&self.socket, PollFlags::IN)];
        retry_on_intr(|| poll(&mut asked, None))?;
        Ok(!asked[0].revents().is_empty())
    }

    /// In this order: a front end that sees the end may hand its queues to another back end at once (S1).
    fn close(&self) {
        self.enter(Phase::Closed);
        // Fails if it was shut down before.
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

fn talk(mut control: Control, silent: oneshot::Sender<Control>) {
    let mut serve = || -> Result<(), SetupError> {
        while !(control.shared.is_hushed()? && control.is_settled()) {
            control.serve_one()?;
        }
        Ok(())
    };
    match serve() {
        // It comes back if the connection was closed meanwhile.
        Ok(()) => return drop(silent.send(control)),
        Err(SetupError::Message(MessageError::Ended)) => {
            control.shared.has_left.store(control.shared.phase() == Phase::Serving, Ordering::Release);
            tracing::debug!("vhost-user connection ended");
        }
        Err(error) => tracing::info!(%error, "vhost-user connection closed"),
    }
    control.shared.close();
}

async fn work(shared: Arc<Shared>) {
    let mut tasks = JoinSet::new();
    for (index, worker) in shared.workers.iter().enumerate() {
        let shared = shared.clone();
        tasks.spawn_on(async move { shared.workers[index].run().await }.in_current_span(), &worker.runtime);
    }
    while let Some(ended) = tasks.join_next().await {
        // Only a worker with requests learns that the device has ended.
        shared.enter(if ended.is_ok() { shared.phase() } else { Phase::Closed });
    }
    if shared.phase() != Phase::Parking {
        shared.close();
    }
}

/// Never ends.
async fn watch(shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let size = shared.config().size;
        // No queue may start to stop before the announcement is sent.
        let sessions: Vec<_> = shared.sessions().collect();
        let mut running = sessions.iter().flat_map(|session| session.running()).peekable();
        if running.peek().is_some() && running.all(|running| !running.is_stopping) {
            shared.announcer.look(size);
        }
    }
}
