//! A gateway's ublk side. It serves the queues that the device manager hands it, and tells the manager each volume's size
//! and the end of its attachment. It keeps nothing across a restart, because the manager hands the queues over again.

use crate::clients::Clients;
use crate::device_protocol::{Action, LINE_BYTES_MAX, Refusal, Reply, Request, Status, Target};
use crate::report::Who;
use crate::serve::SHUTDOWN_GRACE;
use crate::size_pace::SizePace;
use ashlar_client::{Gateway, OpenError, OpenVolume};
use ashlar_driver_ublk::{QueueShape, Server};
use ashlar_types::control::AttachmentInfo;
use ashlar_types::error_text::reasons;
use ashlar_types::{AttachmentId, BlockDevice, DiskName};
use ashlar_wire_control::{ControlClient, if_found};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use std::collections::BTreeMap;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Long enough for an election.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

/// A handle; clones are the same.
#[derive(Clone)]
pub struct Devices {
    gateway: Gateway,
    gateway_name: String,
    control: ControlClient,
    clients: Clients,
    pace: SizePace,
    served: Arc<Mutex<BTreeMap<AttachmentId, Served>>>,
}

#[derive(Clone)]
struct Served {
    open: Arc<OpenVolume>,
    server: Server,
}

impl Devices {
    pub fn new(gateway: Gateway, name: String, control: ControlClient, clients: Clients, pace: SizePace) -> Devices {
        Devices { gateway, gateway_name: name, control, clients, pace, served: Arc::default() }
    }

    fn served(&self) -> MutexGuard<'_, BTreeMap<AttachmentId, Served>> {
        self.served.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops taking the requests of these volumes, and waits a while for those in flight.
    pub async fn pause(&self, is_chosen: impl Fn(&DiskName) -> bool) {
        let chosen: Vec<_> = self.served().values().filter(|served| is_chosen(served.open.name())).cloned().collect();
        let pausing: JoinSet<()> =
            chosen.into_iter().map(|served| async move { served.server.pause().await }).collect();
        // The successor fences what is still in flight, and the kernel repeats it.
        let _ = timeout(SHUTDOWN_GRACE, pausing.join_all()).await;
    }

    /// Answers one connection of the manager. Queues are served on when it ends.
    pub async fn answer(self, mut stream: UnixStream, is_allowed: bool) -> io::Result<()> {
        loop {
            let (request, queue) = receive(&stream).await?;
            let reply = match is_allowed {
                true => self.reply(request, queue).await,
                false => Err(Refusal::Unavailable("only the gateway's own user and root may do that".to_owned())),
            };
            let mut line = serde_json::to_vec(&reply)?;
            line.push(b'\n');
            stream.write_all(&line).await?;
            if !is_allowed {
                return Ok(());
            }
        }
    }

    async fn reply(&self, Request { target, action }: Request, queue: Option<OwnedFd>) -> Reply {
        // A gateway that was started with another cluster's configuration may be started with its own again.
        if target.cluster != self.gateway.cluster().id() {
            return Err(Refusal::Unavailable("the gateway belongs to another cluster".to_owned()));
        }
        let served = self.served().get(&target.attachment).cloned();
        match (action, served, queue) {
            (Action::Serve { depth, buffer_bytes }, None, Some(queue)) => {
                self.serve(&target, queue, QueueShape { depth, buffer_bytes }).await
            }
            (Action::Serve { .. }, Some(_), _) => Err(Refusal::Unavailable("it has a device already".to_owned())),
            (Action::Serve { .. }, None, None) => Err(Refusal::Unavailable("no queue was received".to_owned())),
            (_, None, _) => Ok(status(&*self.open(&self.attachment(&target).await?).await?, false)),
            (_, Some(Served { open, server }), _) => match self.check(&target, &open, action).await {
                Err(revoked @ Refusal::Revoked(_)) => {
                    server.fail();
                    Err(revoked)
                }
                // Nothing is concluded from a silence of the metadata service.
                _ => Ok(status(&open, true)),
            },
        }
    }

    async fn serve(&self, target: &Target, queue: OwnedFd, shape: QueueShape) -> Reply {
        // This waits until a previous process is fenced, so none of its writes can overtake those that are repeated.
        let open = self.open(&self.attachment(target).await?).await?;
        let who = Who { export: open.name().to_string(), protocol: "ublk".into(), peer: "kernel".into(), tls: false };
        let server = Server::start(open.runtime(), queue, shape, self.clients.metered(who, open.clone())).await;
        let server = server.map_err(|error| Refusal::Unavailable(format!("cannot serve the queue: {error}")))?;
        tracing::info!(volume = %open.name(), "serving a ublk device");
        let (reply, id, devices) = (status(&open, true), target.attachment, self.clone());
        self.served().insert(id, Served { open, server: server.clone() });
        tokio::spawn(async move {
            server.ended().await;
            devices.served().remove(&id);
        });
        Ok(reply)
    }

    /// Checks that an open volume may still be used, and updates its size.
    async fn check(&self, target: &Target, open: &OpenVolume, action: Action) -> Result<(), Refusal> {
        if open.is_fenced() {
            return Err(taken_over());
        }
        if action == Action::Poll {
            self.pace.wait().await;
        }
        let attached = self.attachment(target).await?;
        let is_resized = attached.info.name.snapshot.is_none() && attached.volume_size != open.size();
        // An open volume learns its size when it is opened once more.
        if (is_resized || action == Action::Refresh) && self.open(&attached).await?.session() != open.session() {
            return Err(taken_over());
        }
        Ok(())
    }

    async fn attachment(&self, target: &Target) -> Result<Attached, Refusal> {
        let shown = timeout(METADATA_TIMEOUT, ashlar_ops::volume(&self.control, &target.disk.volume)).await;
        let shown = shown.map_err(|_| Refusal::Unavailable("the metadata service does not answer".to_owned()))?;
        let volume = if_found(shown).map_err(|error| Refusal::Unavailable(reasons(&error)))?.ok_or_else(taken_over)?;
        let is_meant = |info: &AttachmentInfo| info.id == target.attachment && info.gateway == self.gateway_name;
        let info = volume.attachments.into_iter().find(is_meant).ok_or_else(taken_over)?;
        if info.terms.tenure > target.tenure.max(1) {
            return Err(taken_over());
        }
        let policy = &info.terms.policy;
        if (policy.vhost_user && !policy.names_clients()) || !policy.admits_user(0, |_| true) {
            return Err(Refusal::Revoked("uid:0 is not on the attachment's access list".to_owned()));
        }
        Ok(Attached { info, volume_size: volume.size })
    }

    async fn open(&self, attached: &Attached) -> Result<Arc<OpenVolume>, Refusal> {
        match self.gateway.open(&attached.info.name.to_string()).await {
            Ok(open) if open.succeeds(&attached.info) => Ok(open),
            // An open claims whatever is attached under the name by now.
            Ok(_) | Err(OpenError::Fenced { .. }) => Err(taken_over()),
            Err(error) => Err(Refusal::Unavailable(reasons(&error))),
        }
    }
}

struct Attached {
    info: AttachmentInfo,
    volume_size: u64,
}

fn taken_over() -> Refusal {
    Refusal::Revoked("it was detached or taken over".to_owned())
}

fn status(open: &OpenVolume, is_served: bool) -> Status {
    let info = open.info();
    Status { size: info.size, sector_size: info.sector_size, read_only: info.read_only, is_served }
}

async fn receive(stream: &UnixStream) -> io::Result<(Request, Option<OwnedFd>)> {
    let (mut line, mut length, mut queue) = (vec![0; LINE_BYTES_MAX], 0, None);
    while !line[..length].ends_with(b"\n") {
        let receive = || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut rights = RecvAncillaryBuffer::new(&mut space);
            let rest = &mut [IoSliceMut::new(&mut line[length..])];
            let received = recvmsg(stream, rest, &mut rights, RecvFlags::CMSG_CLOEXEC)?;
            if let Some(RecvAncillaryMessage::ScmRights(mut descriptors)) = rights.drain().next() {
                queue = descriptors.next();
            }
            Ok(received.bytes)
        };
        match stream.async_io(Interest::READABLE, receive).await? {
            // This also ends a line that is too long.
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            bytes => length += bytes,
        }
    }
    Ok((serde_json::from_slice(&line[..length])?, queue))
}
