//! One connection: a thread for the front end's messages, and a task for the data path, which runs beside the device's own.

use super::SetupError;
use super::announcer::Announcer;
use super::control::Control;
use super::message::MessageError;
use super::session::{Phase, Session};
use crate::protocol::Serial;
use ashlar_types::BlockDevice;
use std::io;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;
use tokio::task::JoinSet;
use tracing::{Instrument, Span};

/// How often the device is asked for its size.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Dropping it ends the connection, whatever is in flight.
pub struct Connection {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

pub struct Shared {
    pub socket: UnixStream,
    pub announcer: Announcer,
    session: Mutex<Session>,
    /// Told after a turn in which a queue was being stopped, and at the end.
    turned: Condvar,
}

impl Connection {
    pub fn start(socket: UnixStream, device: Arc<dyn BlockDevice>, serial: Serial) -> io::Result<Connection> {
        socket.set_nonblocking(false)?;
        let shared = Arc::new(Shared {
            socket,
            announcer: Announcer::default(),
            session: Mutex::new(Session::new(device, serial)),
            turned: Condvar::new(),
        });
        let (runtime, span, theirs) = (tokio::runtime::Handle::current(), Span::current(), shared.clone());
        std::thread::Builder::new().name("vhost-user".to_owned()).spawn(move || {
            // Moved here, so that the device is dropped within the runtime if this thread is the last to have it.
            let (_runtime, _span) = (runtime.enter(), span.enter());
            let mut control = Control::new(theirs);
            let error = loop {
                if let Err(error) = control.serve_one() {
                    break error;
                }
            };
            match error {
                SetupError::Message(MessageError::Ended) => tracing::debug!("vhost-user connection ended"),
                error => tracing::info!(%error, "vhost-user connection closed"),
            }
            control.shared.close();
        })?;
        let mut tasks = JoinSet::new();
        tasks.spawn(work(shared.clone()).in_current_span());
        tasks.spawn(watch(shared.clone()));
        Ok(Connection { shared, tasks })
    }

    /// Whether it only waits for its device: either side has closed the socket.
    pub fn is_ending(&self) -> bool {
        super::has_hung_up(&self.shared.socket)
    }

    /// It takes no more requests, and ends when those in flight are returned.
    pub fn drain(&self) {
        self.shared.session().enter(Phase::Draining);
    }

    /// Returns when it is closed, and the device has nothing of it any more.
    pub async fn ended(&mut self) {
        self.tasks.join_next().await;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Shared {
    pub fn session(&self) -> MutexGuard<'_, Session> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn wait_while<'a>(
        &self,
        session: MutexGuard<'a, Session>,
        is_to_wait: impl FnMut(&mut Session) -> bool,
    ) -> MutexGuard<'a, Session> {
        self.turned.wait_while(session, is_to_wait).unwrap_or_else(PoisonError::into_inner)
    }

    /// In this order: a front end that sees the end may hand its queues to another back end at once (S1).
    fn close(&self) {
        self.session().enter(Phase::Closed);
        self.turned.notify_all();
        // Fails if it was shut down before.
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

async fn work(shared: Arc<Shared>) {
    loop {
        let is_over = std::future::poll_fn(|cx| {
            let mut session = shared.session();
            let has_more = session.turn(cx);
            if session.vrings.iter().flat_map(|vring| &vring.running).any(|running| running.is_stopping) {
                shared.turned.notify_all();
            }
            let is_over = session.phase() != Phase::Serving && session.flight.is_empty();
            if is_over || has_more { Poll::Ready(is_over) } else { Poll::Pending }
        });
        if is_over.await {
            return shared.close();
        }
        tokio::task::yield_now().await;
    }
}

/// Never ends.
async fn watch(shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let mut session = shared.session();
        session.config.size = session.device.info().size;
        let mut running = session.vrings.iter().flat_map(|vring| &vring.running).peekable();
        if running.peek().is_some() && running.all(|running| !running.is_stopping) {
            shared.announcer.look(session.config.size);
        }
    }
}
