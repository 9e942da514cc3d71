//! The task that passes a queue's requests to a device.
//!
//! S1: a request that this process cannot finish because it is ending is never committed. The kernel repeats it for the
//!     next server.

use crate::queue::{KernelQueue, Queue, QueueShape};
use crate::request;
use ashlar_types::{BlockDevice, BlockError, BlockReply, BlockRequest, Completions};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{oneshot, watch};

type Completion = (u64, Result<BlockReply, BlockError>);

/// A handle. The task runs until the kernel stops the device, even if the handle is dropped.
#[derive(Clone, Debug)]
pub struct Server {
    inbox: Arc<Inbox>,
    /// True once the task has stopped serving and has nothing at the device. It closes when the task ends.
    is_quiet: watch::Receiver<bool>,
}

/// A server only moves down this list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Mode {
    #[default]
    Serving,
    Paused,
    Failing,
}

#[derive(Debug, Default)]
struct Inbox(Mutex<Mail>);

#[derive(Debug, Default)]
struct Mail {
    completions: Vec<Completion>,
    mode: Mode,
    waker: Option<Waker>,
}

impl Server {
    /// Returns when the kernel can send requests. `runtime` must have a single thread (Q3).
    pub async fn start(
        runtime: &Handle,
        queue: OwnedFd,
        shape: QueueShape,
        device: Arc<dyn BlockDevice>,
    ) -> io::Result<Server> {
        if runtime.runtime_flavor() != RuntimeFlavor::CurrentThread {
            return Err(io::Error::other("the volume has no I/O thread"));
        }
        let (inbox, (quiet, is_quiet)) = (Arc::new(Inbox::default()), watch::channel(false));
        let (started, has_started) = oneshot::channel();
        let server = Server { inbox: inbox.clone(), is_quiet };
        runtime.spawn(async move {
            let mut started = Some(started);
            let serving = async {
                let session = Session::new(KernelQueue::start(queue, shape)?, shape.depth, device, inbox);
                run(session, &quiet, || drop(started.take().map(|started| started.send(Ok(()))))).await
            };
            match (serving.await, started) {
                (Err(error), Some(started)) => drop(started.send(Err(error))),
                (Err(error), None) => tracing::error!(%error, "a ublk queue failed; its requests wait for a new one"),
                (Ok(()), _) => {}
            }
        });
        has_started.await.map_err(|_| io::Error::other("the volume's I/O thread has ended"))??;
        Ok(server)
    }

    /// Takes no more requests (S1), and returns when those at the device are complete.
    pub async fn pause(&self) {
        self.inbox.post(|mail| mail.mode = mail.mode.max(Mode::Paused));
        // An error means that the task has ended, which is as good.
        let _ = self.is_quiet.clone().wait_for(|is_quiet| *is_quiet).await;
    }

    /// Fails all requests from now on, including those at the device, so that the kernel can remove the block device.
    pub fn fail(&self) {
        self.inbox.post(|mail| mail.mode = Mode::Failing);
    }

    pub async fn ended(&self) {
        let _ = self.is_quiet.clone().wait_for(|_| false).await;
    }
}

async fn run(
    mut session: Session<KernelQueue>,
    quiet: &watch::Sender<bool>,
    mut after_turn: impl FnMut(),
) -> io::Result<()> {
    let ring = session.queue.readiness()?;
    std::future::poll_fn(|cx| {
        // Readiness is cleared before the turn, so that a request that arrives during the turn wakes the task again.
        while let Poll::Ready(ready) = ring.poll_read_ready(cx) {
            ready?.clear_ready();
        }
        if !session.turn(cx.waker())? {
            cx.waker().wake_by_ref();
        }
        after_turn();
        if session.is_quiet() {
            quiet.send_replace(true);
        }
        if session.queue.is_over() { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, Mail> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn post(&self, change: impl FnOnce(&mut Mail)) {
        let mut mail = self.lock();
        change(&mut mail);
        let waker = mail.waker.take();
        drop(mail);
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Completions for Inbox {
    fn complete(&self, tag: u64, result: Result<BlockReply, BlockError>) {
        self.post(|mail| mail.completions.push((tag, result)));
    }
}

struct Session<Q> {
    queue: Q,
    device: Arc<dyn BlockDevice>,
    inbox: Arc<Inbox>,
    /// The inbox, as the device takes it.
    completions: Arc<dyn Completions>,
    collected: Vec<Completion>,
    mode: Mode,
    /// By tag, the data length of each request that is at the device.
    pending: Vec<Option<u32>>,
}

impl<Q: Queue> Session<Q> {
    fn new(queue: Q, depth: u16, device: Arc<dyn BlockDevice>, inbox: Arc<Inbox>) -> Session<Q> {
        let (completions, pending) = (inbox.clone(), vec![None; depth.into()]);
        Session { queue, device, inbox, completions, collected: Vec::new(), mode: Mode::Serving, pending }
    }

    fn is_quiet(&self) -> bool {
        self.mode != Mode::Serving && self.pending.iter().all(Option::is_none)
    }

    /// Handles at most one request of each tag. Returns false if another turn is due at once.
    fn turn(&mut self, waker: &Waker) -> io::Result<bool> {
        let mut collected = std::mem::take(&mut self.collected);
        let mut mail = self.inbox.lock();
        std::mem::swap(&mut mail.completions, &mut collected);
        (self.mode, mail.waker) = (mail.mode, Some(waker.clone()));
        drop(mail);
        collected.drain(..).for_each(|(tag, result)| self.finish(tag as u16, result));
        self.collected = collected;
        if self.mode == Mode::Failing {
            (0..self.pending.len()).for_each(|tag| self.finish(tag as u16, Err(BlockError::Fenced)));
        }
        let mut is_settled = self.queue.submit()?;
        while self.mode != Mode::Paused
            && let Some((tag, descriptor)) = self.queue.next()?
        {
            let is_failing = self.mode == Mode::Failing;
            match if is_failing { Err(libc::EIO) } else { request::operation(&descriptor, self.queue.buffer(tag)) } {
                Ok((op, length)) => {
                    self.pending[usize::from(tag)] = Some(length);
                    self.device.submit(BlockRequest { tag: tag.into(), op }, &self.completions);
                }
                Err(number) => {
                    self.queue.commit(tag, -number);
                    is_settled = false;
                }
            }
        }
        Ok(is_settled)
    }

    fn finish(&mut self, tag: u16, result: Result<BlockReply, BlockError>) {
        // A failing server has answered the request already, and never gives its tag to the device again.
        let Some(length) = self.pending[usize::from(tag)].take() else { return };
        let result = match result {
            Ok(BlockReply::Data(pieces)) if !self.queue.fill(tag, length as usize, &pieces) => -libc::EIO,
            Ok(_) => length as i32,
            Err(error) => match request::error_number(&error) {
                Some(number) => -number,
                None => return,
            },
        };
        self.queue.commit(tag, result);
    }
}

#[cfg(test)]
mod tests;
