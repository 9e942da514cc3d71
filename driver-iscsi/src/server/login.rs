//! A connection from its beginning: the login within its time, then the session.

use super::connection::{Connection, close};
use super::mailbox::{Letter, Mailbox, Order};
use super::memory::Account;
use super::registry::{Place, Record};
use super::service::Service;
use super::shelf::{Disk, OpenTarget};
use super::targets::Portal;
use super::{Ended, Shared};
use crate::protocol::{Access, Challenge, Login, LoginEvent, Manners, Out, Refusal, Session, Settled};
use crate::scsi::{InitiatorPort, Nexus, TargetPort};
use bytes::{BufMut, BytesMut};
use rustix::rand::{GetRandomFlags, getrandom};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::SystemTime;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Read at a time: more than most login requests have.
const LOGIN_READ_BYTES: usize = 2048;

/// Where a connection has come from, and through which of our portals.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    pub peer: SocketAddr,
    pub local: SocketAddr,
    pub portal_group: u16,
}

/// A target, and its disk as it was before the session's access was last checked.
struct Admission {
    target: Arc<OpenTarget>,
    disk: Disk,
}

/// A login that has succeeded, but for the last word.
struct Entered {
    record: Arc<Record>,
    settled: Settled,
    admission: Option<Admission>,
    /// The last response, which waits until the session is there.
    response: Vec<u8>,
    input: BytesMut,
}

#[derive(Debug, thiserror::Error)]
enum Failed {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Socket(#[from] io::Error),
    #[error("the initiator closed the connection")]
    Closed,
}

pub(super) async fn serve(shared: Arc<Shared>, place: Place, mut socket: TcpStream, route: Route) {
    let login = log_in(&shared, &place, &mut socket, route);
    let peer = route.peer;
    let entered = match tokio::time::timeout(shared.settings.login_time, login).await {
        Ok(Ok(entered)) => entered,
        Ok(Err(failed)) => {
            tracing::info!(%peer, reason = %failed, "an iSCSI login failed");
            return close(socket).await;
        }
        Err(_) => return tracing::debug!(%peer, "an iSCSI login timed out"),
    };
    let target = entered.admission.as_ref().map(|admission| &admission.target);
    let runtime = target.map_or_else(Handle::current, |target| shared.targets.runtime(&target.name));
    let session = async move {
        match socket.into_std().and_then(TcpStream::from_std) {
            Ok(socket) => run_session(&shared, &place, socket, route, entered).await,
            Err(error) => tracing::warn!(%peer, %error, "cannot move an iSCSI session to its volume's thread"),
        }
    };
    // In a set, so that it ends when the registry aborts this task.
    let mut task = JoinSet::new();
    task.spawn_on(session, &runtime);
    task.join_next().await;
}

async fn run_session(shared: &Shared, place: &Place, socket: TcpStream, route: Route, entered: Entered) {
    let peer = route.peer;
    let Entered { record, settled, admission, response, input } = entered;
    let initiator = InitiatorPort { name: settled.names.initiator.clone(), isid: settled.isid };
    let nexus = Nexus { initiator, port: TargetPort(route.portal_group) };
    let seat = admission.map(|Admission { target, disk }| target.join(nexus, &record, disk));
    let part = seat.as_ref().map_or_else(|| shared.memory.target(), |seat| seat.target.part.clone());
    let account = Account::new(shared.memory.clone(), part);
    let mut out = Out::new(&settled.parameters);
    out.push_raw(&response);
    let session = Session::new(&settled, shared.settings.commands_max);
    let local = SocketAddr::new(route.local.ip().to_canonical(), route.local.port());
    let portal = Portal { address: local.to_string(), group: route.portal_group };
    let (initiator, target) = (record.names.initiator.clone(), record.names.target.clone());
    tracing::debug!(%peer, initiator, target_name = target, "iSCSI session started");
    let service = Service::new(session, out, shared.targets.clone(), record.clone(), portal, seat, account);
    let connection = Connection::new(socket, service, input, shared.settings.patience);
    let on_end = |ended: Ended| {
        place.leave();
        if let (Ended::LoggedOut, Some(pass)) = (ended, &record.pass) {
            pass.on_logout();
        }
        match ended {
            Ended::Violation(_) | Ended::Stalled | Ended::Silent | Ended::DeviceLost => {
                tracing::info!(%peer, initiator, target_name = target, reason = %ended, "iSCSI session ended");
            }
            _ => tracing::debug!(%peer, initiator, target_name = target, reason = %ended, "iSCSI session ended"),
        }
    };
    connection.run(on_end).await;
}

async fn log_in<S: AsyncRead + AsyncWrite + Unpin>(
    shared: &Shared,
    place: &Place,
    socket: &mut S,
    route: Route,
) -> Result<Entered, Failed> {
    let settings = &shared.settings;
    let manners = Manners {
        portal_group: route.portal_group,
        commands_max: settings.commands_max,
        allows_md5: settings.allows_md5,
    };
    let mut login = Login::new(manners, challenge()?);
    let mut out = Vec::new();
    match converse(shared, place, socket, route, &mut login, &mut out).await {
        Ok((input, settled, admission, record, handle)) => {
            login.on_opened(handle, &mut out);
            Ok(Entered { record, settled, admission, response: out, input })
        }
        // "the target MUST terminate the connection immediately" where the login phase has not begun (4.2.4).
        Err(Failed::Refused(Refusal::NotALogin)) if !login.has_begun() => Err(Refusal::NotALogin.into()),
        Err(Failed::Refused(refusal)) => {
            login.refuse(&refusal, &mut out);
            socket.write_all(&out).await?;
            Err(refusal.into())
        }
        Err(failed) => Err(failed),
    }
}

type Conversed = (BytesMut, Settled, Option<Admission>, Arc<Record>, u16);

async fn converse<S: AsyncRead + AsyncWrite + Unpin>(
    shared: &Shared,
    place: &Place,
    socket: &mut S,
    route: Route,
    login: &mut Login,
    out: &mut Vec<u8>,
) -> Result<Conversed, Failed> {
    let mut input = BytesMut::new();
    let mut required = Access::Free;
    let mut event = LoginEvent::Incomplete;
    loop {
        event = match event {
            LoginEvent::Incomplete => {
                input.reserve(LOGIN_READ_BYTES);
                if socket.read_buf(&mut (&mut input).limit(LOGIN_READ_BYTES)).await? == 0 {
                    return Err(Failed::Closed);
                }
                login.on_bytes(&mut input, out)?
            }
            LoginEvent::Answered => {
                socket.write_all(out).await?;
                out.clear();
                login.on_bytes(&mut input, out)?
            }
            LoginEvent::Named(names) => {
                if login.tsih() != 0 && shared.registry.session(login.tsih()).is_none() {
                    return Err(Refusal::NoSession.into());
                }
                required = shared.targets.access(&names).await?;
                login.on_access(required.clone(), out)?
            }
            LoginEvent::Settled(settled) => {
                let (admission, record, handle) = enter(shared, place, route, &settled, required).await?;
                return Ok((input, settled, admission, record, handle));
            }
        }
    }
}

/// Opens the target, and ends the session that this one replaces.
async fn enter(
    shared: &Shared,
    place: &Place,
    route: Route,
    settled: &Settled,
    proved: Access,
) -> Result<(Option<Admission>, Arc<Record>, u16), Refusal> {
    if settled.tsih != 0 {
        // 6.3.5: of a session that is there this can only be the one connection that it may have, come again.
        let old = shared.registry.session(settled.tsih).filter(|old| old.names == settled.names);
        let old = old.filter(|old| old.isid == settled.isid && old.portal_group == route.portal_group);
        match old {
            None => return Err(Refusal::NoSession),
            Some(old) if old.cid != settled.cid => return Err(Refusal::TooManyConnections),
            Some(_) => {}
        }
    }
    let pass = match &settled.names.target {
        Some(name) => shared.targets.pass(name, &settled.names.initiator, route.peer, route.local).await?,
        None => None,
    };
    let record = Arc::new(Record {
        names: settled.names.clone(),
        proved,
        pass,
        isid: settled.isid,
        cid: settled.cid,
        portal_group: route.portal_group,
        address: route.peer,
        since: SystemTime::now(),
        header_digest: settled.parameters.header_digest,
        data_digest: settled.parameters.data_digest,
        commands: AtomicU64::new(0),
        mailbox: Arc::new(Mailbox::default()),
    });
    let admission = match &settled.names.target {
        Some(name) => Some(admit(shared, name, &record).await?),
        None => None,
    };
    let (handle, old) = place.enter(record.clone(), settled.tsih)?;
    if let Some(old) = old {
        let (guard, mut done) = mpsc::unbounded_channel();
        old.mailbox.post(Letter::Order(Order::End { why: Ended::Replaced, guard: Some(guard) }));
        drop(old);
        while done.recv().await.is_some() {}
    }
    Ok((admission, record, handle))
}

/// The host may have been fenced since its login began. In this order, a fence either fails the check or invalidates
/// the disk.
async fn admit(shared: &Shared, name: &str, record: &Record) -> Result<Admission, Refusal> {
    let target = shared.shelf.open(name).await?;
    let disk = target.disk().clone();
    target.lets_in(record).await?;
    Ok(Admission { target, disk })
}

fn challenge() -> io::Result<Challenge> {
    let mut random = [0_u8; 33];
    getrandom(&mut random, GetRandomFlags::empty())?;
    let [id, bytes @ ..] = random;
    Ok(Challenge { id, bytes })
}
