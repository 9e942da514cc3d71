//! A gateway's vhost-user side: a socket for each attachment whose policy asks for one, as long as that lasts, also across a restart in place.

use crate::clients::Clients;
use crate::guests::{self, Guests, Visit};
use crate::local_users::LocalUsers;
use crate::report::Who;
use crate::restart::resume::Claim;
use crate::size_pace::SizePace;
use crate::vhost_migration::Migration;
use crate::vhost_socket;
use ashlar_client::{Gateway, OpenVolume};
use ashlar_driver_nbd::{Holder, Source};
use ashlar_driver_vhost::{Disk, Export, Handover, OpenFuture, Patience, Peer, Serial, Threads};
use ashlar_types::control::{AttachmentInfo, ControlReply, ControlRequest};
use ashlar_types::export::ExportPolicy;
use ashlar_types::tenure::Tenure;
use ashlar_types::{BlockDevice, DiskName, SessionId, StableId};
use ashlar_wire_control::ControlClient;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::task::JoinSet;

/// Between two questions for the attachments: every gateway of the cluster hears of every change.
const PAUSE: Duration = Duration::from_millis(100);
/// Before what has failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How often the size of a volume that a guest has is asked for.
const SIZE_INTERVAL: Duration = Duration::from_secs(1);
/// At a restart in place, for a front end that is in the midst of a message; as long as for an NBD client.
const FRONT_END_PATIENCE: Duration = Duration::from_secs(1);

type Key = (StableId, DiskName);
type Failure = Box<dyn std::error::Error + Send + Sync>;

/// What admits and meters front ends.
#[derive(Clone)]
pub struct FrontEnds {
    pub clients: Clients,
    pub guests: Guests,
    pub users: LocalUsers,
    pub may_always_migrate: bool,
}

pub struct Sockets {
    gateway: Gateway,
    control: ControlClient,
    front_ends: FrontEnds,
    nbd_socket: PathBuf,
    /// For requests in flight, when a socket goes.
    grace: Duration,
    served: BTreeMap<Key, Served>,
    /// Those of which the log has heard that they can't be served.
    failed: BTreeSet<Key>,
    ending: JoinSet<()>,
    /// A hand-over keeps its work in these two, so that a shutdown can take its place at any time.
    parking: JoinSet<(Option<Left>, bool)>,
    parked: Vec<Left>,
    /// The front ends that a hand-over has disconnected.
    pub lost: usize,
    size_pace: SizePace,
}

/// A socket on its way to the gateway's successor.
#[derive(Debug)]
pub struct Left {
    pub volume: StableId,
    pub name: DiskName,
    /// Of its front end.
    pub session: Option<SessionId>,
    pub handover: Handover,
}

struct Served {
    export: Export,
    disk: Arc<Attached>,
    _follows_size: JoinSet<()>,
}

struct Attached {
    gateway: Gateway,
    front_ends: FrontEnds,
    path: PathBuf,
    volume: StableId,
    name: DiskName,
    /// Lets a predecessor's front end go on.
    inherited: Option<Claim>,
    user: Mutex<Option<User>>,
}

/// The last front end, and what it was given.
#[derive(Clone)]
struct User {
    peer: Peer,
    session: SessionId,
    open: Weak<OpenVolume>,
    tenure: Tenure,
    visit: Arc<Visit>,
    may_migrate: bool,
}

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("user {0} is not on the attachment's access list")]
    NotAllowed(u32),
    #[error("{0} is no longer attached over vhost-user")]
    Withdrawn(DiskName),
    #[error("{0} was detached or taken over, or the metadata service cannot confirm the attachment")]
    Fenced(DiskName),
    #[error(transparent)]
    Guest(#[from] guests::Refusal),
    #[error(
        "a migration into this QEMU could corrupt its guest; give it a machine type of version 10.1 or later, or set \
         vhost_user_migrate_any if all hosts have QEMU 10.1"
    )]
    UnsafeMigration,
}

impl Sockets {
    pub fn new(
        gateway: Gateway,
        control: ControlClient,
        front_ends: FrontEnds,
        nbd_socket: PathBuf,
        grace: Duration,
        size_pace: SizePace,
    ) -> Sockets {
        let (served, failed, ending, parking, parked, lost) = Default::default();
        Sockets {
            gateway,
            control,
            front_ends,
            nbd_socket,
            grace,
            served,
            failed,
            ending,
            parking,
            parked,
            lost,
            size_pace,
        }
    }

    /// Follows the attachments until it is dropped; the sockets stay. Nothing is concluded from a silence of the metadata service.
    pub async fn follow(&mut self) {
        let mut revisions = self.gateway.cluster().terms_revision();
        loop {
            revisions.mark_unchanged();
            let is_done = match self.gateway.list().await {
                Ok(attachments) => self.serve(attachments).await,
                Err(error) => {
                    tracing::debug!(%error, "cannot list the vhost-user attachments");
                    false
                }
            };
            tokio::time::sleep(if is_done { PAUSE } else { RETRY_PAUSE }).await;
            if is_done {
                revisions.changed().await.expect("the gateway keeps its cluster");
            }
        }
    }

    /// Says whether all are served.
    async fn serve(&mut self, attachments: Vec<AttachmentInfo>) -> bool {
        let wanted = attachments.into_iter().filter(|attachment| attachment.terms.policy.vhost_user);
        let cluster = self.gateway.cluster().id();
        let entry = |a: AttachmentInfo| {
            let tenure = Tenure::new(cluster, a.stable_id(), a.id, a.terms.tenure);
            ((a.stable_id(), a.name), (a.terms.policy, tenure))
        };
        let wanted: BTreeMap<Key, (ExportPolicy, Tenure)> = wanted.map(entry).collect();
        while self.ending.try_join_next().is_some() {}
        let (mut is_complete, had) = (true, self.served.keys().cloned().collect::<BTreeSet<Key>>());
        for (key, served) in std::mem::take(&mut self.served) {
            // A front end that may no longer use it goes with the socket, and the next round makes a new one.
            if wanted.get(&key).is_some_and(|(policy, tenure)| served.disk.may_stay(policy, *tenure)) {
                self.served.insert(key, served);
            } else {
                tracing::info!(volume = %key.1, "closed the volume's vhost-user socket");
                self.ending.spawn(served.export.shutdown(self.grace));
            }
        }
        self.failed.retain(|key| wanted.contains_key(key));
        for key in wanted.into_keys() {
            if had.contains(&key) {
                is_complete &= self.served.contains_key(&key);
                continue;
            }
            match self.listen(&key).await {
                Ok(served) => {
                    self.failed.remove(&key);
                    self.served.insert(key, served);
                }
                Err(error) => {
                    is_complete = false;
                    if self.failed.insert(key.clone()) {
                        tracing::warn!(volume = %key.1, %error, "cannot serve the volume over vhost-user yet");
                    }
                }
            }
        }
        is_complete
    }

    async fn listen(&self, (volume, name): &Key) -> Result<Served, Failure> {
        let path = vhost_socket::path(&self.nbd_socket, *volume, name)?;
        let disk = self.disk(&path, *volume, name, None);
        let export = Export::listen(&path, disk.clone()).await?;
        Ok(self.served(&path, export, disk))
    }

    fn disk(&self, path: &Path, volume: StableId, name: &DiskName, inherited: Option<Claim>) -> Arc<Attached> {
        let (gateway, front_ends, name) = (self.gateway.clone(), self.front_ends.clone(), name.clone());
        Arc::new(Attached {
            gateway,
            front_ends,
            path: path.to_owned(),
            volume,
            name,
            inherited,
            user: Mutex::default(),
        })
    }

    fn served(&self, path: &Path, export: Export, disk: Arc<Attached>) -> Served {
        tracing::info!(volume = %disk.name, socket = %path.display(), "serving vhost-user");
        let mut follows_size = JoinSet::new();
        if disk.name.snapshot.is_none() {
            follows_size.spawn(disk.clone().follow_size(self.control.clone(), self.size_pace.clone()));
        }
        Served { export, disk, _follows_size: follows_size }
    }

    /// Serves a predecessor's sockets; those that are no longer wanted go when the attachments are followed. The front end of each goes on
    /// if it comes with a claim. The tasks say whether it has.
    pub async fn adopt(&mut self, all: Vec<(Left, Option<Claim>)>) -> JoinSet<bool> {
        let mut resuming = JoinSet::new();
        for (Left { volume, name, handover, .. }, claim) in all {
            let adopting = async {
                let path = vhost_socket::path(&self.nbd_socket, volume, &name)?;
                let disk = self.disk(&path, volume, &name, claim.clone());
                let (export, is_resumed) = Export::adopt(&path, disk.clone(), handover).await?;
                resuming.spawn(is_resumed);
                Ok::<_, Failure>(self.served(&path, export, disk))
            };
            match adopting.await {
                Ok(served) => drop(self.served.insert((volume, name), served)),
                Err(error) => {
                    tracing::warn!(volume = %name, %error, "cannot resume the volume's vhost-user socket; closing it");
                    claim.inspect(|claim| claim.lose(1, &error.to_string()));
                }
            }
        }
        resuming
    }

    /// Ends like [`Sockets::shutdown`], but the front ends notice no more than a pause.
    pub async fn hand_over(&mut self) -> Vec<Left> {
        self.park(|_| true).await;
        // Those that were closed before are owed nothing that the others should wait for.
        self.ending.shutdown().await;
        std::mem::take(&mut self.parked)
    }

    /// The first part of [`Sockets::hand_over`], for some; the others are served on. The attachments must not be followed any more.
    pub async fn park(&mut self, is_chosen: impl Fn(&DiskName) -> bool) {
        let chosen: BTreeMap<Key, Served>;
        (chosen, self.served) =
            std::mem::take(&mut self.served).into_iter().partition(|((_, name), _)| is_chosen(name));
        let patience = Patience { front_end: FRONT_END_PATIENCE, device: self.grace };
        for ((volume, name), Served { export, disk, .. }) in chosen {
            self.parking.spawn(async move {
                let was_in_use = disk.user().is_some_and(|(_, open)| !open.is_fenced());
                let handover = export.hand_over(patience).await;
                let is_kept = handover.as_ref().is_some_and(|handover| handover.parked.has_front_end());
                let session = disk.last_user().filter(|_| is_kept).map(|user| user.session);
                (handover.map(|handover| Left { volume, name, session, handover }), was_in_use && !is_kept)
            });
        }
        self.finish_parking().await;
    }

    async fn finish_parking(&mut self) {
        while let Some(parked) = self.parking.join_next().await {
            let (left, is_lost) = parked.unwrap_or((None, true));
            self.parked.extend(left);
            self.lost += usize::from(is_lost);
        }
    }

    pub async fn shutdown(&mut self) {
        for served in std::mem::take(&mut self.served).into_values() {
            self.ending.spawn(served.export.shutdown(self.grace));
        }
        self.finish_parking().await;
        for left in self.parked.drain(..) {
            // While it is still listened on, no other process has replaced it. What is left behind, the next one does.
            let _ = vhost_socket::path(&self.nbd_socket, left.volume, &left.name).map(std::fs::remove_file);
        }
        while self.ending.join_next().await.is_some() {}
    }
}

impl Attached {
    /// While one is connected.
    fn user(&self) -> Option<(Peer, Arc<OpenVolume>)> {
        let User { peer, open, .. } = self.last_user()?;
        Some((peer, open.upgrade()?))
    }

    fn last_user(&self) -> Option<User> {
        self.user.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn admits(&self, policy: &ExportPolicy, peer: Peer) -> bool {
        policy.admits_user(peer.user, |user| self.front_ends.users.contains(user))
    }

    /// Whether the connected front end, if any, may keep the socket. An idle one would not notice that it was fenced.
    fn may_stay(&self, policy: &ExportPolicy, tenure: Tenure) -> bool {
        let connected = self.last_user().filter(|user| user.open.strong_count() > 0);
        connected.is_none_or(|user| user.tenure == tenure && self.admits(policy, user.peer))
    }

    /// `is_new` is false for a connection that a predecessor has admitted.
    async fn admit(&self, peer: Peer, open: Arc<OpenVolume>, is_new: bool) -> Result<Arc<dyn BlockDevice>, Refusal> {
        let policy = open.policy();
        // The socket may be a moment behind.
        if !policy.vhost_user || open.stable_id() != self.volume {
            return Err(Refusal::Withdrawn(self.name.clone()));
        }
        if !self.admits(&policy, peer) {
            return Err(Refusal::NotAllowed(peer.user));
        }
        let FrontEnds { clients, guests, may_always_migrate, .. } = &self.front_ends;
        let tenure = guests::tenure_of(&self.gateway, &open);
        let source = Source::Local { user: peer.user, holder: Holder::Process(peer.process) };
        let visit = Arc::new(guests.visit(&self.path.to_string_lossy(), &self.name, tenure, source));
        let process = visit.processes().await.map_err(guests::Refusal::from)?.first().copied();
        let migration = if *may_always_migrate { Migration::Safe } else { Migration::of(process) };
        if is_new {
            visit.check(None).await?;
            // QEMU blocks migrations only while it is connected, so the destination has to refuse too.
            if migration == Migration::UnsafeArrival && self.is_shared().await {
                return Err(Refusal::UnsafeMigration);
            }
        }
        visit.record().await?;
        // A front end has one connection, so any further one is a reconnection.
        visit.count_as_lost();
        let may_migrate = migration == Migration::Safe;
        let user = User { peer, session: open.session(), open: Arc::downgrade(&open), tenure, visit, may_migrate };
        *self.user.lock().unwrap_or_else(PoisonError::into_inner) = Some(user);
        let process = peer.process.map(|process| format!(", process {process}")).unwrap_or_default();
        let peer = format!("user {}{process}", peer.user);
        let who = Who { export: self.name.to_string(), protocol: "vhost-user".into(), peer, tls: false };
        Ok(clients.metered(who, open))
    }

    /// A guest that is restored from a file arrives like one that migrates, but has its disk alone.
    async fn is_shared(&self) -> bool {
        let Ok(attachments) = self.gateway.list().await else { return true };
        attachments.iter().any(|attachment| attachment.name == self.name && attachment.shared)
    }

    async fn follow_size(self: Arc<Self>, control: ControlClient, pace: SizePace) {
        loop {
            tokio::time::sleep(SIZE_INTERVAL).await;
            let Some(size) = self.user().filter(|(_, open)| !open.is_fenced()).map(|(_, open)| open.info().size) else {
                continue;
            };
            pace.wait().await;
            let shown = control.request(ControlRequest::VolumeShow { name: self.name.volume.clone() }).await;
            if matches!(shown, Ok(ControlReply::Volume(volume)) if volume.size > size) {
                // An open volume learns its size when it is opened once more. If that fails, the next look tries again.
                drop(self.gateway.open(&self.name.to_string()).await);
            }
        }
    }
}

impl Disk for Attached {
    fn serial(&self) -> Serial {
        vhost_socket::serial(self.gateway.cluster().id(), self.volume, &self.name)
    }

    fn open(&self, peer: Peer) -> OpenFuture<'_> {
        Box::pin(async move { Ok(self.admit(peer, self.gateway.open(&self.name.to_string()).await?, true).await?) })
    }

    fn may_migrate(&self) -> bool {
        self.last_user().is_some_and(|user| user.may_migrate)
    }

    fn on_left(&self) {
        self.last_user().inspect(|user| user.visit.leave());
    }

    fn threads(&self) -> Threads {
        let placement = self.gateway.place(&self.name);
        Threads { runtimes: placement.queue_runtimes(), poll_timeout: placement.poll_timeout() }
    }

    /// G2 of `gateway/restart.rs`.
    fn reopen(&self, peer: Peer) -> OpenFuture<'_> {
        Box::pin(async move {
            let fenced = || Refusal::Fenced(self.name.clone());
            let open = self.inherited.as_ref().ok_or_else(fenced)?.reopen(1).await.ok_or_else(fenced)?;
            Ok(self.admit(peer, open, false).await?)
        })
    }
}
