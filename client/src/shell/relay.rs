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

/// From this size on, a payload's checksums and encryption cost more than the rest of its request.
const LARGE_BYTES: usize = 64 << 10;

/// Picks every second large payload. A lone helper leaves those to the session's thread, which has little else to do then.
#[derive(Default)]
struct Turns(bool);

impl Turns {
    fn is_sessions(&mut self, message: &Message) -> bool {
        let is_large = ashlar_wire::queued_bytes(message) >= LARGE_BYTES;
        self.0 ^= is_large;
        is_large && self.0
    }
}

/// Dropping it closes the link.
pub(super) struct Relay {
    task: JoinHandle<()>,
    batches: UnboundedSender<Vec<Message>>,
    unsent: Vec<Message>,
    own_share: Option<(Turns, Codec)>,
}

/// What a link has received. The messages precede the change.
pub(super) struct Relayed {
    pub osd: OsdId,
    relay: task::Id,
    pub messages: Vec<Opened>,
    pub change: Option<LinkChange>,
}

impl Relay {
    /// With `own_codec`, the calling thread shares the work on large payloads.
    pub(super) fn start(
        runtime: &Handle,
        osd: OsdId,
        open: impl FnOnce() -> Link + Send + 'static,
        (codec, own_codec): (Codec, Option<Codec>),
        engine: WeakUnboundedSender<Command>,
    ) -> Relay {
        let (batches, outgoing) = mpsc::unbounded_channel();
        let turns = own_codec.as_ref().map(|_| Turns::default());
        let task = runtime.spawn(async move {
            let mut worker = Worker { osd, link: open(), codec, turns, outgoing, engine, inbox: Vec::new() };
            std::future::poll_fn(|cx| worker.poll(cx)).await;
        });
        Relay { task, batches, unsent: Vec::new(), own_share: own_codec.map(|codec| (Turns::default(), codec)) }
    }

    /// False for what an earlier link to the OSD has left in the engine's queue.
    pub(super) fn is_source_of(&self, relayed: &Relayed) -> bool {
        self.task.id() == relayed.relay
    }

    pub(super) fn send(&mut self, mut message: Message) {
        if let Some((turns, codec)) = &mut self.own_share
            && turns.is_sessions(&message)
            && !codec.seal(&mut message)
        {
            return;
        }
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
    turns: Option<Turns>,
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
        let open = |message| match self.turns.as_mut().is_some_and(|turns| turns.is_sessions(&message)) {
            true => Opened::from(message),
            false => self.codec.open(message),
        };
        let messages = self.inbox.drain(..).map(open).collect();
        let relayed = Command::Relayed(Relayed { osd: self.osd, relay: task::id(), messages, change });
        let is_delivered = self.engine.upgrade().is_some_and(|engine| engine.send(relayed).is_ok());
        if is_down || !is_delivered { Poll::Ready(()) } else { Poll::Pending }
    }
}
