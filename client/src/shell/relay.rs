//! Runs a session's link on another thread, together with the checksums and encryption of its payloads.

use super::engine::Command;
use super::link::{Link, LinkChange};
use super::polling;
use crate::core::{Codec, Opened};
use ashlar_types::OsdId;
use ashlar_wire::Message;
use std::task::{Context, Poll};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender, WeakUnboundedSender};
use tokio::task::{self, JoinHandle};

/// Dropping it closes the link.
pub(super) struct Relay {
    task: JoinHandle<()>,
    batches: UnboundedSender<Vec<Message>>,
    unsent: Vec<Message>,
}

/// What a link has received. The messages precede the change.
pub(super) struct Relayed {
    pub osd: OsdId,
    relay: task::Id,
    pub messages: Vec<Opened>,
    pub change: Option<LinkChange>,
}

impl Relay {
    pub(super) fn start(
        runtime: &Handle,
        osd: OsdId,
        open: impl FnOnce() -> Link + Send + 'static,
        codec: Codec,
        engine: WeakUnboundedSender<Command>,
    ) -> Relay {
        let (batches, outgoing) = mpsc::unbounded_channel();
        let task = runtime.spawn(async move {
            let mut worker = Worker { osd, link: open(), codec, outgoing, engine, inbox: Vec::new() };
            std::future::poll_fn(|cx| worker.poll(cx)).await;
        });
        Relay { task, batches, unsent: Vec::new() }
    }

    /// False for what an earlier link to the OSD has left in the engine's queue.
    pub(super) fn is_source_of(&self, relayed: &Relayed) -> bool {
        self.task.id() == relayed.relay
    }

    pub(super) fn send(&mut self, message: Message) {
        self.unsent.push(message);
    }

    pub(super) fn flush(&mut self) {
        if !self.unsent.is_empty() {
            let next = Vec::with_capacity(self.unsent.len());
            // A worker that has ended has reported that its link is down.
            let _ = self.batches.send(std::mem::replace(&mut self.unsent, next));
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Worker {
    osd: OsdId,
    link: Link,
    codec: Codec,
    outgoing: UnboundedReceiver<Vec<Message>>,
    engine: WeakUnboundedSender<Command>,
    inbox: Vec<Message>,
}

impl Worker {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while let Poll::Ready(batch) = self.outgoing.poll_recv(cx) {
            let Some(batch) = batch else { return Poll::Ready(()) };
            polling::note_activity();
            for mut message in batch {
                if self.codec.seal(&mut message) {
                    self.link.send(message);
                }
            }
        }
        self.link.flush();
        let change = self.link.poll(cx, &mut self.inbox);
        if change.is_none() && self.inbox.is_empty() {
            return Poll::Pending;
        }
        polling::note_activity();
        let is_down = matches!(change, Some(LinkChange::Down(_)));
        let messages = self.inbox.drain(..).map(|message| self.codec.open(message)).collect();
        let relayed = Command::Relayed(Relayed { osd: self.osd, relay: task::id(), messages, change });
        let is_delivered = self.engine.upgrade().is_some_and(|engine| engine.send(relayed).is_ok());
        if is_down || !is_delivered { Poll::Ready(()) } else { Poll::Pending }
    }
}
