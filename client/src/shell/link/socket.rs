//! One socket to an OSD, and the sessions on it.
//!
//! K1: while the socket has sessions, its events wake one of them, the driver.
//! K2: a session that suspects its link opens another channel and says hello again. If the socket itself is dead, that
//!     hello gets no reply, and the socket is replaced before the session would report the OSD as unreachable.

use super::{Link, LinkChange};
use crate::core::ClientLimits;
use crate::shell::connection::{Connection, Dial, LinkError};
use crate::shell::same_host::Target;
use ashlar_types::{ClusterId, OsdId};
use ashlar_wire::{CHANNELS_MAX, Channel, Message};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

pub(super) struct Socket {
    cluster: ClusterId,
    osd: OsdId,
    /// The timeout for connecting, and then for the first reply.
    connect_timeout: Duration,
    /// A later hello fails the socket once the OSD has been silent for `answer_timeout`, but no sooner than
    /// `probe_timeout` after that hello (K2).
    answer_timeout: Duration,
    probe_timeout: Duration,
    signal: Arc<Signal>,
    /// Wakes `signal`. The stream and the timer are polled with it.
    waker: Waker,
    state: Mutex<State>,
}

struct Signal {
    is_woken: AtomicBool,
    driver: Mutex<Option<Waker>>,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        if let Some(driver) = &*lock(&self.driver) {
            driver.wake_by_ref();
        }
    }
}

struct State {
    phase: Phase,
    sessions: Sessions,
    last_channel: u64,
    driver: Option<Channel>,
    /// The socket fails at this time, unless the OSD shows a sign of life before.
    deadline: Option<Pin<Box<Sleep>>>,
    /// When the OSD last showed a sign of life.
    heard_at: Option<Instant>,
    unheard: Arc<AtomicU32>,
}

enum Phase {
    Dialing(Dial),
    Open(Box<Connection>),
    Failed(Arc<LinkError>),
}

type Sessions = BTreeMap<Channel, Session>;

struct Session {
    inbox: Vec<Message>,
    has_events: Arc<AtomicBool>,
    /// The session's waker, set by its first poll.
    task: Option<Waker>,
    is_up: bool,
    /// Whether the OSD may know the channel.
    has_sent_hello: bool,
    /// Whether the OSD has closed the channel.
    is_closed: bool,
}

impl Session {
    fn notify(&self) {
        if !self.has_events.load(Ordering::Relaxed) {
            self.has_events.store(true, Ordering::Release);
            self.task.iter().for_each(Waker::wake_by_ref);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Socket {
    /// `unheard` counts the earlier sockets to this OSD process that received nothing. They lengthen the timeout.
    pub(super) fn new(dial: Dial, target: &Target, limits: &ClientLimits, unheard: Arc<AtomicU32>) -> Socket {
        let span = |span: ashlar_types::Duration| Duration::from_micros(span.as_micros());
        let connect_timeout = span(limits.connect_timeout_after(unheard.fetch_add(1, Ordering::Relaxed)));
        let probe_timeout = span(limits.greeting_grace) / 2;
        let signal = Arc::new(Signal { is_woken: AtomicBool::new(true), driver: Mutex::new(None) });
        let state = State {
            phase: Phase::Dialing(dial),
            sessions: Sessions::new(),
            last_channel: 0,
            driver: None,
            deadline: Some(Box::pin(tokio::time::sleep(connect_timeout))),
            heard_at: None,
            unheard,
        };
        let (waker, state) = (signal.clone().into(), Mutex::new(state));
        let answer_timeout = span(limits.answer_timeout);
        let Target { cluster, osd, .. } = *target;
        Socket { cluster, osd, connect_timeout, answer_timeout, probe_timeout, signal, waker, state }
    }

    /// Opens a channel, unless the socket has failed or is full.
    pub(super) fn join(socket: &Arc<Socket>) -> Option<Link> {
        let mut state = lock(&socket.state);
        if matches!(state.phase, Phase::Failed(_)) || state.sessions.len() >= CHANNELS_MAX {
            return None;
        }
        state.last_channel += 1;
        let (channel, has_events) = (Channel(state.last_channel), Arc::new(AtomicBool::new(true)));
        let session = Session {
            inbox: Vec::new(),
            has_events: has_events.clone(),
            task: None,
            is_up: false,
            has_sent_hello: false,
            is_closed: false,
        };
        state.sessions.insert(channel, session);
        Some(Link { socket: socket.clone(), channel, has_events, unsent: Vec::new() })
    }

    pub(super) fn leave(&self, channel: Channel) {
        let state = &mut *lock(&self.state);
        let Some(session) = state.sessions.remove(&channel) else { return };
        if state.driver == Some(channel) {
            // Choose another driver (K1). A session that has not polled yet takes over when it does.
            let next = state.sessions.iter().find(|(_, session)| session.task.is_some()).map(|(channel, _)| *channel);
            self.set_driver(state, next);
        }
        if let Phase::Open(open) = &mut state.phase {
            open.discard(channel);
            if session.has_sent_hello && !session.is_closed {
                open.send(channel, Message::Close);
            }
        }
        // The driver writes the `Close`, because a link may be dropped outside its runtime.
        self.waker.wake_by_ref();
    }

    fn set_driver(&self, state: &mut State, channel: Option<Channel>) {
        state.driver = channel;
        *lock(&self.signal.driver) = channel.and_then(|channel| state.sessions[&channel].task.clone());
    }

    #[inline]
    pub(super) fn is_woken(&self) -> bool {
        self.signal.is_woken.load(Ordering::Relaxed)
    }

    pub(super) fn poll(&self, channel: Channel, task: &Waker, inbox: &mut Vec<Message>) -> Option<LinkChange> {
        let state = &mut *lock(&self.state);
        let session = state.sessions.get_mut(&channel).expect("a link has its session");
        session.task.get_or_insert_with(|| task.clone());
        // Set while the socket is read, so that this task does not wake itself.
        session.has_events.store(true, Ordering::Relaxed);
        inbox.append(&mut session.inbox);
        if state.driver.is_none() {
            self.set_driver(state, Some(channel));
        }
        if self.signal.is_woken.swap(false, Ordering::Acquire)
            && let Err(error) = self.drive(state, channel, inbox)
        {
            state.fail(error);
        }
        let session = state.sessions.get_mut(&channel).expect("a link has its session");
        session.has_events.store(false, Ordering::Relaxed);
        match &state.phase {
            Phase::Failed(error) => Some(LinkChange::Down(error.clone())),
            _ if session.is_closed => Some(LinkChange::Down(Arc::new(LinkError::Closed))),
            Phase::Open(_) if !session.is_up => {
                session.is_up = true;
                Some(LinkChange::Up)
            }
            Phase::Open(_) | Phase::Dialing(_) => None,
        }
    }

    /// Does the socket's I/O. The messages of the polling session, `own`, go straight to its `inbox`.
    fn drive(&self, state: &mut State, own: Channel, inbox: &mut Vec<Message>) -> Result<(), LinkError> {
        let cx = &mut Context::from_waker(&self.waker);
        if let Phase::Dialing(dial) = &mut state.phase
            && let Poll::Ready(stream) = dial.as_mut().poll(cx)
        {
            state.phase = Phase::Open(Box::new(Connection::new(stream?, self.cluster)));
            state.deadline = None;
            state.sessions.values().for_each(Session::notify);
        }
        if let Phase::Open(open) = &mut state.phase {
            let sessions = &mut state.sessions;
            open.poll_receive(cx, |channel, message| match message {
                Message::Close => deliver(sessions, channel, |session| session.is_closed = true),
                message if channel == own => inbox.push(message),
                message => deliver(sessions, channel, |session| session.inbox.push(message)),
            })?;
            open.poll_flush(cx)?;
            state.note_progress();
        }
        match state.deadline.as_mut().map(|deadline| deadline.as_mut().poll(cx)) {
            Some(Poll::Ready(())) => Err(LinkError::TimedOut),
            Some(Poll::Pending) | None => Ok(()),
        }
    }

    pub(super) fn send(&self, channel: Channel, messages: &mut Vec<Message>) {
        let state = &mut *lock(&self.state);
        // The next reply is probably for this session.
        if state.driver != Some(channel) {
            self.set_driver(state, Some(channel));
        }
        if matches!(messages.first(), Some(Message::Hello(_) | Message::SignedHello(_))) {
            state.sessions.get_mut(&channel).expect("a link has its session").has_sent_hello = true;
            state.note_progress();
            self.expect_reply(state);
        }
        let Phase::Open(open) = &mut state.phase else { return messages.clear() };
        for message in messages.drain(..) {
            // The copies go to this site, so any other receiver is the primary in the other site.
            if matches!(&message, Message::StagedWrite(staged) if !staged.copies.contains(&self.osd)) {
                open.use_compact_frames();
            }
            open.send(channel, message);
        }
        if let Err(error) = open.poll_flush(&mut Context::from_waker(&self.waker)) {
            state.fail(error);
        }
    }

    /// Sets the deadline for the reply to a hello, unless one is already set (K2).
    fn expect_reply(&self, state: &mut State) {
        if state.deadline.is_some() {
            return;
        }
        let now = Instant::now();
        let at = match state.heard_at {
            Some(at) => (at + self.answer_timeout).max(now + self.probe_timeout),
            None => now + self.connect_timeout,
        };
        state.deadline = Some(Box::pin(tokio::time::sleep_until(at)));
        // The driver has to poll the new timer.
        self.waker.wake_by_ref();
    }
}

/// Updates and wakes a channel's session. If there is none, the channel was closed while the message was in transit.
fn deliver(sessions: &mut Sessions, channel: Channel, change: impl FnOnce(&mut Session)) {
    if let Some(session) = sessions.get_mut(&channel) {
        change(session);
        session.notify();
    }
}

impl State {
    fn note_progress(&mut self) {
        if let Phase::Open(open) = &mut self.phase
            && open.take_progress()
        {
            if self.heard_at.is_none() {
                self.unheard.store(0, Ordering::Relaxed);
            }
            (self.deadline, self.heard_at) = (None, Some(Instant::now()));
        }
    }

    fn fail(&mut self, error: LinkError) {
        (self.phase, self.deadline) = (Phase::Failed(Arc::new(error)), None);
        self.sessions.values().for_each(Session::notify);
    }
}
