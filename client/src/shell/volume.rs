//! A volume, or a snapshot of one, that this process has attached, as a disk.

use super::base::{BaseDisk, Bases, request_base};
use super::changes::Changes;
use super::cluster::{Cluster, wrong_answer};
use super::engine::{Command, Engine};
use super::observer::{DiskId, DiskState, request_changes};
use super::snapshot_reader::request_snapshot;
use super::worker::request_work;
use crate::core::{ClientLimits, Delays, KnownSize, SessionProgress, SizeMark, StackState, VolumeClient};
use ashlar_types::control::{AttachGrant, BaseLayer, ControlError, ControlReply, ControlRequest};
use ashlar_types::export::Terms;
use ashlar_types::{
    AttachmentId, BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, BootId, Completions, DeviceInfo,
    DiskName, Generation, JobId, LayerId, NameError, SectorSize, SessionId, VolumeId, format_bytes,
};
use ashlar_wire_control::ControlClientError;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// How often a volume that is being taken over is asked for: soon, and then each time twice as late, up to this. A barrier takes some milliseconds where all is well.
const FENCING_PAUSE_FIRST: Duration = Duration::from_millis(3);
const FENCING_PAUSE: Duration = Duration::from_millis(50);

/// What a volume that is opened by itself may keep of the disk that it stands on.
const BASE_CACHE_BYTES: u64 = 64 << 20;

/// Why a volume can't be had. The texts are for people.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{0}")]
    Name(#[from] NameError),
    /// There is no such volume, or it isn't attached to this gateway.
    #[error("{} is not attached to gateway {gateway}: {reason}", called(.name))]
    NotAttached { name: DiskName, gateway: String, reason: ControlError },
    /// Its older holder isn't fenced yet; maybe later.
    #[error("{} is still being taken over: waiting for {waiting_for}", called(.name))]
    Fencing { name: DiskName, waiting_for: String },
    /// This process had it and lost it, and was not given it anew.
    #[error("{} was fenced here: it was taken over or deleted; attach it again to use it", called(.name))]
    Fenced { name: DiskName },
    #[error("{}: {reason}", called(.name))]
    Refused { name: DiskName, reason: ControlError },
    #[error("{}: {source}", called(.name))]
    Control { name: DiskName, source: ControlClientError },
    #[error("the gateway is shutting down")]
    ShuttingDown,
}

fn called(name: &DiskName) -> String {
    let kind = if name.snapshot.is_some() { "snapshot" } else { "volume" };
    format!("{kind} {name}")
}

/// Who asks for attachments: a process of a gateway.
#[derive(Clone, Debug)]
pub(super) struct Holder {
    /// The gateway's name in the cluster.
    pub(super) gateway: String,
    pub(super) boot: BootId,
}

/// What the engine tells those who hold the volume.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) name: DiskName,
    /// Bytes.
    pub(super) size: AtomicU64,
    pub(super) fenced: AtomicBool,
    /// [`StackState`] in bits: the newest one that the core knows.
    pub(super) stack: AtomicU64,
    read_only: bool,
    pub(super) session: SessionId,
    pub(super) granted_by: GrantedBy,
}

/// By what right a volume is in use, and so who is asked for its present stack.
#[derive(Clone, Debug)]
pub(super) enum GrantedBy {
    /// With what opens the base that the volume gets when it migrates.
    Attachment(Arc<Bases>),
    /// It is read as what clones stand on, without an attachment.
    Clones(BaseLayer),
    /// It is only asked for its layers, without an attachment.
    Looking(DiskId),
    /// Like `Looking`, for only the layers above this one.
    Changes(DiskId, LayerId),
    /// A snapshot is read without an attachment.
    Snapshot(DiskId),
    /// A worker fills it.
    Job(JobId),
}

/// A volume's session. When the last handle is dropped, the session ends with it, and requests under way fail; so end with
/// [`Volume::close`].
#[derive(Debug)]
pub struct Volume {
    shared: Arc<Shared>,
    commands: mpsc::UnboundedSender<Command>,
    size: Mutex<KnownSize>,
    /// One shrink after the other.
    shrinking: tokio::sync::Mutex<()>,
    id: VolumeId,
    attachment: AttachmentId,
    generation: Generation,
    sector_size: SectorSize,
    terms: watch::Sender<Terms>,
    changes: Arc<Changes>,
    runtime: Handle,
}

impl Volume {
    /// Opens what is attached to `gateway`. `boot` is of this process; the same one may open a volume a second time only
    /// through a [`Gateway`](super::Gateway), which knows which numbers the session has used. Waits for a takeover for up to
    /// `patience`.
    pub async fn open(
        cluster: &Cluster,
        name: &DiskName,
        gateway: &str,
        boot: BootId,
        patience: Duration,
    ) -> Result<Arc<Volume>, OpenError> {
        let holder = Holder { gateway: gateway.to_owned(), boot };
        let (grant, sector_size) = request_grant(cluster, name, &holder, patience).await?;
        let limits = ClientLimits::default();
        let bases = Arc::new(Bases::new(cluster.clone(), limits, BASE_CACHE_BYTES));
        Volume::start(cluster, grant, sector_size, limits, SessionProgress::default(), &bases).await
    }

    /// Serves a grant, from where an earlier session of the same number in this process has ended.
    pub(super) async fn start(
        cluster: &Cluster,
        grant: AttachGrant,
        sector_size: SectorSize,
        limits: ClientLimits,
        progress: SessionProgress,
        bases: &Arc<Bases>,
    ) -> Result<Arc<Volume>, OpenError> {
        let base = bases.under(&grant).await?;
        Ok(Volume::spawn(cluster, grant, sector_size, limits, progress, base, GrantedBy::Attachment(bases.clone())))
    }

    /// Reads a frozen layer for clones, which stands on `base` if it is a clone's itself.
    pub(super) fn start_base(
        cluster: &Cluster,
        grant: AttachGrant,
        limits: ClientLimits,
        base: Option<Arc<BaseDisk>>,
        layer: BaseLayer,
    ) -> Arc<Volume> {
        Volume::run(cluster, grant, limits, SessionProgress::default(), base, GrantedBy::Clones(layer))
    }

    /// Starts a session that no front end serves, and whose sector size therefore does not matter.
    pub(super) fn run(
        cluster: &Cluster,
        grant: AttachGrant,
        limits: ClientLimits,
        progress: SessionProgress,
        base: Option<Arc<BaseDisk>>,
        granted_by: GrantedBy,
    ) -> Arc<Volume> {
        Volume::spawn(cluster, grant, SectorSize::default(), limits, progress, base, granted_by)
    }

    fn spawn(
        cluster: &Cluster,
        grant: AttachGrant,
        sector_size: SectorSize,
        limits: ClientLimits,
        progress: SessionProgress,
        base: Option<Arc<BaseDisk>>,
        granted_by: GrantedBy,
    ) -> Arc<Volume> {
        assert!(grant.base.is_some() == base.is_some(), "who is granted a volume over a base opens the base first");
        let size = grant.size;
        tracing::info!(
            volume = %grant.name, id = %grant.volume, session = %grant.session, generation = %grant.generation,
            size, read_only = grant.read_only, "opened"
        );
        let stack = StackState { revision: grant.stack_revision, has_base: grant.base.is_some() };
        let changes = Arc::new(Changes::new(cluster, &grant, &granted_by));
        let shared = Arc::new(Shared {
            name: grant.name.clone(),
            size: AtomicU64::new(size),
            fenced: AtomicBool::new(false),
            stack: AtomicU64::new(stack.to_bits()),
            read_only: grant.read_only,
            session: grant.session,
            granted_by,
        });
        let (commands, receiver) = mpsc::unbounded_channel();
        cluster.add_volume(&commands);
        let (attachment, terms) = (grant.attachment, watch::Sender::new(Terms::clone(&grant.terms)));
        // Before any request. The receiver is still here.
        let _ = commands.send(Command::Terms(grant.terms.clone()));
        let (id, generation) = (grant.first_id, grant.generation);
        let mut core = VolumeClient::resume(grant, limits, progress);
        core.set_read_policy(cluster.read_policy());
        let engine = Engine::new(core, limits, shared.clone(), cluster.clone(), base, (commands.downgrade(), receiver));
        let runtime = Handle::current();
        runtime.spawn(engine.run());
        let (size, shrinking) = (Mutex::new(KnownSize::new(size)), tokio::sync::Mutex::new(()));
        Arc::new(Volume {
            shared,
            commands,
            size,
            shrinking,
            id,
            attachment,
            generation,
            sector_size,
            terms,
            changes,
            runtime,
        })
    }

    pub fn name(&self) -> &DiskName {
        &self.shared.name
    }

    pub fn session(&self) -> SessionId {
        self.shared.session
    }

    pub(super) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    pub(super) fn id(&self) -> VolumeId {
        self.id
    }

    pub(super) fn attachment(&self) -> AttachmentId {
        self.attachment
    }

    pub(super) fn generation(&self) -> Generation {
        self.generation
    }

    /// As they are now, and each change of them.
    pub(super) fn terms(&self) -> watch::Receiver<Terms> {
        self.terms.subscribe()
    }

    /// Answers may overtake each other: older terms than the known ones change nothing.
    pub(super) fn learn_terms(&self, terms: Terms) {
        self.terms.send_if_modified(|known| {
            if terms.revision <= known.revision {
                return false;
            }
            known.revision = terms.revision;
            let is_news = *known != terms;
            *known = terms;
            if is_news {
                // Under the lock, so that the engine gets them in order. One that has ended limits nothing.
                let _ = self.commands.send(Command::Terms(Box::new(known.clone())));
            }
            is_news
        });
    }

    /// For as long as it is open, no request waits for a limit.
    pub(super) fn lift_limits(&self) {
        // An engine that has ended limits nothing.
        let _ = self.commands.send(Command::LiftLimits);
    }

    pub(super) fn take_delays(&self) -> oneshot::Receiver<Delays> {
        let (reply, receiver) = oneshot::channel();
        // If the engine has ended, the receiver fails.
        let _ = self.commands.send(Command::TakeDelays(reply));
        receiver
    }

    /// Whether the attachment was lost; all requests fail then.
    pub fn is_fenced(&self) -> bool {
        self.shared.fenced.load(Ordering::Acquire)
    }

    /// The newest stack that the session knows. What was completed was asked with this one or an older one.
    pub(super) fn stack(&self) -> StackState {
        StackState::from_bits(self.shared.stack.load(Ordering::Acquire))
    }

    pub fn size_mark(&self) -> SizeMark {
        self.known_size().mark()
    }

    fn known_size(&self) -> MutexGuard<'_, KnownSize> {
        self.size.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The volume has this size, as was said to somebody who asked at `asked`.
    pub fn resize(&self, size: u64, asked: SizeMark) {
        let mut known = self.known_size();
        if known.learn(size, asked) {
            // First, so that it stands in the queue before any request of who has seen the new size. Fails when the engine has
            // ended, and then nothing is served at any size.
            let _ = self.commands.send(Command::Resized(size));
        }
        // At once, so that who opens now sees it.
        self.shared.size.store(known.bytes(), Ordering::Release);
    }

    /// Whoever shrinks it waits for his turn.
    pub(super) async fn shrinking(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.shrinking.lock().await
    }

    /// Holds off what reaches behind this byte. Resolves when nothing of it is under way; never answered by a session that ends.
    pub(super) fn hold(&self, end: u64) -> oneshot::Receiver<()> {
        let (held, answer) = oneshot::channel();
        let mut known = self.known_size();
        known.hold();
        // Fails when the engine has ended: then the answer does, too.
        let _ = self.commands.send(Command::Hold { end, held });
        answer
    }

    /// Of who holds off the others.
    pub(super) fn submit_behind(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        let tag = request.tag;
        if self.commands.send(Command::SubmitBehind(request, completions.clone())).is_err() {
            completions.complete(tag, Err(BlockError::ShuttingDown));
        }
    }

    /// Ends the hold. `size` was asked for after all that might change it.
    pub(super) fn release(&self, size: u64) {
        let mut known = self.known_size();
        known.release(size);
        let _ = self.commands.send(Command::Release(size));
        self.shared.size.store(size, Ordering::Release);
    }

    /// Takes nothing more, waits for requests under way until `patience` is over, and fails the others. Gives how far the session
    /// has used its numbers; `None` if it was closed before.
    pub async fn close(&self, patience: Duration) -> Option<SessionProgress> {
        let (closed, answer) = oneshot::channel();
        self.commands.send(Command::Close { deadline: Instant::now() + patience, closed }).ok()?;
        answer.await.ok()
    }
}

impl BlockDevice for Volume {
    fn info(&self) -> DeviceInfo {
        let size = self.shared.size.load(Ordering::Acquire);
        DeviceInfo {
            size,
            read_only: self.shared.read_only,
            description: format!("Ashlar {}, {}", called(&self.shared.name), format_bytes(size)),
        }
    }

    fn sector_size(&self) -> SectorSize {
        self.sector_size
    }

    /// Puts the request into the engine's queue, which is as long as the callers have requests under way.
    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        let tag = request.tag;
        if self.commands.send(Command::Submit(request, completions.clone())).is_err() {
            completions.complete(tag, Err(BlockError::ShuttingDown));
        }
    }

    fn submit_changes(&self, above: LayerId, request: BlockRequest, completions: &Arc<dyn Completions>) {
        let is_valid = |offset: u64, len: u64| {
            let size = self.shared.size.load(Ordering::Acquire);
            len > 0 && offset.checked_add(len).is_some_and(|end| end <= size) && !self.is_fenced()
        };
        let (offset, len) = match request.op {
            BlockOp::Layers { offset, len, .. } if is_valid(offset, len) => (offset, len),
            _ => return self.submit(request, completions),
        };
        let (changes, commands, completions) = (self.changes.clone(), self.commands.clone(), completions.clone());
        self.runtime.spawn(async move {
            let tag = request.tag;
            // The second session would wait for an unavailable PG even after this one has closed.
            let found = tokio::select! {
                found = changes.query(above, offset, len) => found,
                () = commands.closed() => None,
            };
            if let Some(extents) = found {
                completions.complete(tag, Ok(BlockReply::Layers(extents)));
            } else if commands.send(Command::Submit(request, completions.clone())).is_err() {
                completions.complete(tag, Err(BlockError::ShuttingDown));
            }
        });
    }

    fn tell_waits(&self) {
        // An engine that has ended has no requests.
        let _ = self.commands.send(Command::TellWaits);
    }
}

/// Asks what the session has now. Changes nothing: a session that has ended without hearing of it takes nothing back. `None`: it was
/// answered with something else.
pub(super) async fn request_stack(
    cluster: &Cluster,
    shared: &Shared,
) -> Result<Option<AttachGrant>, ControlClientError> {
    let (name, session) = (&shared.name, shared.session);
    match shared.granted_by {
        GrantedBy::Attachment(_) => {}
        GrantedBy::Clones(base) => return request_base(cluster, base).await.map(Some),
        GrantedBy::Changes(id, above) => return request_changes(cluster, id, above).await.map(Some),
        GrantedBy::Snapshot(id) => return request_snapshot(cluster, id).await.map(Some),
        GrantedBy::Job(job) => return Ok(Some(request_work(cluster, job, session).await?.grant)),
        GrantedBy::Looking(id) => {
            let state = DiskState::look(cluster, name).await?;
            let gone = || ControlError::NotFound { what: "disk".to_owned(), name: name.to_string() };
            // Its name is another one's by now.
            let state = Some(state).filter(|state| state.id == id).ok_or_else(gone)?;
            return state.grant(cluster, name.clone(), session).await.map(Some);
        }
    }
    match cluster.control().request(ControlRequest::SessionGrant { name: name.clone(), session }).await? {
        ControlReply::Opened(grant) if !grant.layers.is_empty() && grant.session == session => Ok(Some(grant)),
        _ => Ok(None),
    }
}

/// Asks for a grant that needs no attachment, and so names no session.
pub(super) async fn request_unattached(
    cluster: &Cluster,
    request: ControlRequest,
) -> Result<AttachGrant, ControlClientError> {
    match cluster.control().request(request).await? {
        ControlReply::Opened(grant) if !grant.layers.is_empty() => Ok(grant),
        _ => Err(wrong_answer("a grant")),
    }
}

/// Of the keys that the standard library draws for its hash maps.
pub(super) fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}

/// Asks for the attachment until its older holder is fenced.
pub(super) async fn request_grant(
    cluster: &Cluster,
    name: &DiskName,
    holder: &Holder,
    patience: Duration,
) -> Result<(AttachGrant, SectorSize), OpenError> {
    let deadline = Instant::now() + patience;
    let mut pause = FENCING_PAUSE_FIRST;
    loop {
        let Holder { gateway, boot } = holder.clone();
        let request = ControlRequest::OpenAttachment { name: name.clone(), gateway, boot };
        let refusal = match cluster.control().request(request).await {
            Ok(ControlReply::Opened(grant)) if !grant.layers.is_empty() => return Ok((grant, SectorSize::Bytes512)),
            Ok(ControlReply::Opened4Kn(grant)) if !grant.layers.is_empty() => {
                return Ok((grant, SectorSize::Bytes4096));
            }
            Ok(_) => return Err(OpenError::Control { name: name.clone(), source: wrong_answer("a grant") }),
            Err(ControlClientError::Refused(refusal)) => refusal,
            Err(source) => return Err(OpenError::Control { name: name.clone(), source }),
        };
        let is_passing = matches!(refusal, ControlError::Fencing { .. } | ControlError::Busy);
        if is_passing && Instant::now() + pause < deadline {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(FENCING_PAUSE);
            continue;
        }
        let name = name.clone();
        return Err(match refusal {
            ControlError::Fencing { waiting_for } => OpenError::Fencing { name, waiting_for },
            reason @ (ControlError::NotFound { .. } | ControlError::Attached { .. }) => {
                OpenError::NotAttached { name, gateway: holder.gateway.clone(), reason }
            }
            reason => OpenError::Refused { name, reason },
        });
    }
}
