//! One connection's life: the handshake within its time, then a reader and a writer until either ends.

use super::accounts::Seat;
use super::crowd::Party;
use super::export::{Export, Peer, offer};
use super::flight::InFlight;
use super::handover::Parked;
use super::link::{Link, LinkReader, LinkWriter};
use super::reader::{Reader, StopReason};
use super::registry::Place;
use super::tls::TlsServer;
use super::turnstile::STEP_TIMEOUT;
use super::window::Window;
use super::writer::{WriterGuard, write_replies};
use super::{OpenError, Shared};
use crate::protocol::{Event, Offer, ReplyStyle, Session, Tls, Violation};
use ashlar_types::WakeGate;
use bytes::BytesMut;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// Room for options; grows for long ones, never beyond one option's largest.
const HANDSHAKE_BYTES: usize = 1024;
/// How long a client that was told of the end may go on talking.
const CLOSING_TIME: Duration = Duration::from_secs(1);
/// A handshake that the server itself has held up gets this much more time. In a boot storm, exports wait for their turn
/// to be opened, and a guest that is disconnected meanwhile does not start.
const HELD_UP_TIME: Duration = Duration::from_secs(300);
/// An open holds a handshake up if it takes this part of the handshake's time.
const HELD_UP_PARTS: u32 = 10;

/// `shaking`: of [`Shared::handshakes`].
pub(super) async fn serve(
    shared: Arc<Shared>,
    place: Place,
    link: Link,
    tls: Option<TlsServer>,
    shaking: watch::Receiver<()>,
) {
    let is_held_up = AtomicBool::new(false);
    let expiry = async {
        sleep(shared.limits.handshake_time).await;
        if is_held_up.load(Relaxed) {
            sleep(HELD_UP_TIME).await;
        }
    };
    let handshake = async {
        let mut out = BytesMut::with_capacity(HANDSHAKE_BYTES);
        let session = Session::new(if tls.is_some() { Tls::Required } else { Tls::Absent }, &mut out);
        let input = BytesMut::with_capacity(HANDSHAKE_BYTES);
        let haggling =
            Haggling { shared: &shared, place: &place, session, input, out, opened: None, is_held_up: &is_held_up };
        // In a box, so that an established connection does not keep the room of a TLS handshake.
        Box::pin(haggling.run(link, tls)).await
    };
    let outcome = tokio::select! {
        outcome = handshake => outcome,
        () = expiry => return tracing::debug!("an NBD handshake timed out"),
        () = shared.parking(None) => return,
    };
    drop(shaking);
    if let Some((link, established)) = outcome {
        shared.turnstile.pass(STEP_TIMEOUT).await;
        transmit(shared, place, link, established).await;
    }
}

pub(super) struct Established {
    export: Arc<dyn Export>,
    seat: Seat,
    session: Session,
    input: BytesMut,
    style: ReplyStyle,
    is_adopted: bool,
}

impl Established {
    pub fn of_parked(shared: &Shared, parked: Parked, export: Arc<dyn Export>) -> Result<Established, OpenError> {
        let offer = offer(&*export, Vec::new());
        let (seat, session) = (shared.accounts.seat(&offer.name), Session::resume(parked.style.clone(), &offer));
        let seat = seat.ok_or_else(|| export_is_full(shared, &offer.name))?;
        Ok(Established { export, seat, session, input: parked.input[..].into(), style: parked.style, is_adopted: true })
    }
}

struct Haggling<'a> {
    shared: &'a Shared,
    place: &'a Place,
    session: Session,
    input: BytesMut,
    out: BytesMut,
    /// The options of one client name one export, again and again: it is opened once.
    opened: Option<(String, Arc<dyn Export>)>,
    /// Whether an open is running, or one was slow.
    is_held_up: &'a AtomicBool,
}

enum Haggled {
    StartTls,
    Go(Arc<dyn Export>, Seat, ReplyStyle),
}

impl Haggling<'_> {
    async fn run(mut self, mut link: Link, tls: Option<TlsServer>) -> Option<(Link, Established)> {
        loop {
            match self.options(&mut link).await {
                Ok(Haggled::Go(export, seat, style)) => {
                    let Haggling { session, input, .. } = self;
                    return Some((link, Established { export, seat, session, input, style, is_adopted: false }));
                }
                Ok(Haggled::StartTls) => {
                    let tls = tls.as_ref().expect("the session starts TLS only where it is required");
                    let peer = link.peer.clone();
                    let accepted = timeout(self.shared.limits.handshake_silence, tls.accept(link)).await.ok()?;
                    link = accepted
                        .inspect_err(
                            |error| tracing::info!(%peer, %error, "the TLS handshake with an NBD client failed"),
                        )
                        .ok()?;
                }
                Err(reason) => {
                    tracing::debug!(%reason, "NBD handshake ended");
                    self.opened = None;
                    self.place.leave();
                    close(link.read, link.write).await;
                    return None;
                }
            }
        }
    }

    async fn options(&mut self, link: &mut Link) -> Result<Haggled, StopReason> {
        loop {
            self.send(link).await?;
            if !self.input.is_empty() {
                self.shared.turnstile.pass(STEP_TIMEOUT).await;
            }
            if *self.shared.shutdown.borrow() {
                self.session.on_shutdown();
            }
            match self.session.on_bytes(&mut self.input, &mut self.out)? {
                Event::Incomplete => self.receive(link).await?,
                Event::Answered => {}
                Event::List => {
                    let entries = self.shared.exports.list(&link.peer).await;
                    let pairs = entries
                        .as_ref()
                        .map(|entries| entries.iter().map(|entry| (entry.name.as_str(), entry.description.as_str())));
                    self.session.on_exports(pairs.map_err(OpenError::clone), &mut self.out);
                }
                Event::Open { name, with_snapshots } => {
                    self.place.keep();
                    let found = self.open(name, with_snapshots, &link.peer).await;
                    let offer = found.as_ref().map(|(_, _, offer)| offer).map_err(OpenError::clone);
                    if let (Some(style), Ok((export, Some(seat), offer))) =
                        (self.session.on_opened(offer, &mut self.out)?, found)
                    {
                        self.place.establish(Party::new(&offer.name, link.peer.origin));
                        self.send(link).await?;
                        return Ok(Haggled::Go(export, seat, style));
                    }
                    self.place.expose();
                }
                Event::StartTls => {
                    self.send(link).await?;
                    // Whoever is on the path may have put it there.
                    return if self.input.is_empty() {
                        Ok(Haggled::StartTls)
                    } else {
                        Err(Violation::PlainTextAfterStartTls.into())
                    };
                }
                Event::Disconnect => {
                    self.send(link).await?;
                    return Err(StopReason::Disconnected);
                }
                event => unreachable!("{event:?} belongs to the transmission phase"),
            }
        }
    }

    /// With a seat only for who chooses the export: a question must not cost another its connection.
    async fn open(
        &mut self,
        name: String,
        with_snapshots: bool,
        peer: &Peer,
    ) -> Result<(Arc<dyn Export>, Option<Seat>, Offer), OpenError> {
        let export = match self.opened.take() {
            Some((known, export)) if known == name => export,
            _ => {
                let (began, was_held_up) = (Instant::now(), self.is_held_up.swap(true, Relaxed));
                let export = self.shared.exports.open(&name, peer).await;
                let is_slow = began.elapsed() >= self.shared.limits.handshake_time / HELD_UP_PARTS;
                self.is_held_up.store(was_held_up || is_slow, Relaxed);
                let export = export?;
                self.shared.turnstile.pass(STEP_TIMEOUT).await;
                export
            }
        };
        self.opened = Some((name, export.clone()));
        let snapshots = if with_snapshots { export.snapshots().await? } else { Vec::new() };
        let offer = offer(&*export, snapshots);
        if !self.session.is_choosing() {
            return Ok((export, None, offer));
        }
        let party = Party::new(&offer.name, peer.origin);
        let seat = self.shared.accounts.seat_or(&offer.name, || self.place.make_room_at_export(&party));
        let seat = seat.ok_or_else(|| export_is_full(self.shared, &offer.name))?;
        if !self.place.make_room(&party) {
            let most = self.shared.limits.connections_max;
            return Err(OpenError::Busy(format!("the server has reached its limit of {most} connections")));
        }
        export.on_chosen().await?;
        Ok((export, Some(seat), offer))
    }

    async fn receive(&mut self, link: &mut Link) -> Result<(), StopReason> {
        self.input.reserve(HANDSHAKE_BYTES);
        let received = timeout(self.shared.limits.handshake_silence, link.read.read_buf(&mut self.input)).await;
        if received.map_err(|_| StopReason::IdleTimeout)?? == 0 {
            return Err(if self.input.is_empty() { StopReason::Closed } else { StopReason::Truncated });
        }
        self.place.expose();
        Ok(())
    }

    async fn send(&mut self, link: &mut Link) -> Result<(), StopReason> {
        if !self.out.is_empty() {
            link.write.write_all(&self.out).await?;
            link.write.flush().await?;
            self.out.clear();
        }
        Ok(())
    }
}

fn export_is_full(shared: &Shared, name: &str) -> OpenError {
    let most = shared.limits.connections_per_export_max;
    OpenError::Busy(format!(
        "{name:?} has reached its limit of {most} connections, counting closed ones with requests in flight"
    ))
}

/// The transmission phase, on the export's runtime.
pub(super) async fn transmit(shared: Arc<Shared>, place: Place, link: Link, established: Established) {
    let runtime = established.export.runtime();
    if let Err(error) = link.socket.move_to(&runtime) {
        return tracing::warn!(peer = %link.peer, %error, "cannot move an NBD connection to its volume's thread");
    }
    // In a set, so that it ends when the registry aborts this task.
    let mut task = JoinSet::new();
    task.spawn_on(serve_requests(shared, place, link, established), &runtime);
    task.join_next().await;
}

async fn serve_requests(shared: Arc<Shared>, place: Place, link: Link, established: Established) {
    let Established { export, seat, session, input, style, is_adopted } = established;
    let (name, peer, limits) = (export.name(), link.peer.clone(), &shared.limits);
    tracing::debug!(volume = %name, %peer, "NBD client connected");
    let flight = Arc::new(InFlight::new(limits.requests_max, limits.payload_bytes_max, seat));
    if is_adopted {
        // It has taken all that it was owed (T1), and a restart must not put a guest behind newcomers.
        flight.on_replies_consumed();
    }
    let window = Arc::new(Window::new(export.device(), flight.clone(), style.clone(), limits.read_bytes_first));
    let reader = Reader {
        socket: link.read,
        session,
        input,
        name: &name,
        export,
        window: &window,
        flight: &flight,
        place: &place,
        is_used: false,
        turn_used: 0,
        shared: &shared,
    };
    let reason = tokio::select! {
        reason = read_and_write(reader, link.write, link.peer, style) => reason,
        () = WakeGate::around(shared.held_up(&name, &flight, &window)) => StopReason::HandoverTimeout,
    };
    match reason {
        StopReason::Violation(_) | StopReason::Stalled | StopReason::HandoverTimeout | StopReason::Revoked => {
            tracing::info!(volume = %name, %peer, %reason, "NBD connection closed");
        }
        _ => tracing::debug!(volume = %name, %peer, %reason, "NBD connection ended"),
    }
}

/// Whichever way it ends, a client that still listens gets the replies that are owed.
async fn read_and_write(
    mut reader: Reader<'_>,
    mut write: Box<dyn LinkWriter>,
    peer: Peer,
    style: ReplyStyle,
) -> StopReason {
    let Reader { shared, flight, window, place, .. } = reader;
    // A task of its own: with reader and writer in one, a request took more CPU (tests/throughput.rs, one run each on a busy
    // machine, compared with nbdkit's in the same run). In a set so that it ends with this task, should that be aborted.
    let mut writer = JoinSet::new();
    writer.spawn({
        let side = WriterGuard { flight: flight.clone(), window: window.clone() };
        let (style, limits, turnstile) = (style.clone(), shared.limits.clone(), shared.turnstile.clone());
        async move {
            let side = side; // all of it, so that it is dropped with the task
            let mut count_reply = turnstile.reply_counter();
            let on_written = |reads| {
                side.window.on_written(reads);
                count_reply();
            };
            write_replies(&side.flight, &style, &limits, &mut write, on_written).await?;
            Ok::<_, StopReason>(write)
        }
    });
    let export = reader.export.clone();
    let ended = tokio::select! {
        // Before the first request too: a handshake may have opened the export a while ago.
        biased;
        () = WakeGate::around(export.revoked()) => StopReason::Revoked,
        ended = reader.read_requests() => ended,
        failed = WakeGate::around(writer.join_next()) => match failed {
            Some(Ok(Err(ended))) => return ended,
            Some(Err(_)) | None => return StopReason::Shutdown, // the runtime is going down
            Some(Ok(Ok(_))) => unreachable!("the writer goes on until the reader is done"),
        },
    };
    if let StopReason::Disconnected | StopReason::Closed | StopReason::Truncated = ended {
        export.on_left();
    }
    if let StopReason::Stalled | StopReason::Socket(_) = ended {
        return ended; // and the replies with it, which hold memory, and which nobody takes
    }
    // A client that ended the connection may still listen, or may be gone: who knows, if the device takes long to answer?
    place.leave();
    flight.reader_is_done();
    let Some(Ok(Ok(mut write))) = writer.join_next().await else { return ended };
    let (name, asked, grant) = (export.name(), export.asked(), export.grant());
    let (read, input) = reader.into_input();
    drop(export); // whoever waits for it need not wait for the client's manners
    match ended {
        // Its client sends again what was not answered. Nobody waits for it to close.
        StopReason::Parked if peer.tls.is_some() => drop(write.shutdown().await),
        StopReason::Parked => match write.into_socket() {
            Ok(socket) => {
                let parked = Parked { export: name, asked, grant, peer, style, input: input.to_vec() };
                shared.parked.lock().expect("nobody panics with it").push((socket, parked));
            }
            Err(error) => tracing::warn!(volume = %name, %peer, %error, "an NBD connection can't be handed over"),
        },
        _ => tokio::select! {
            () = close(read, write) => {}
            () = shared.parking(Some(&name)) => {}
        },
    }
    ended
}

/// Closes so that what was said last arrives: closing with input unread would reset the connection and take replies along
/// that the client has not read yet. Nothing can go wrong here that still matters.
async fn close(mut read: LinkReader, mut write: Box<dyn LinkWriter>) {
    let _ = timeout(CLOSING_TIME, async move {
        let _ = write.shutdown().await;
        let _ = tokio::io::copy(&mut read, &mut tokio::io::sink()).await;
    })
    .await;
}
