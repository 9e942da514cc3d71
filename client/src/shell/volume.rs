//! The block device for a volume or snapshot that this process has attached.

use super::base::{BaseDisk, Bases, request_base};
use super::changes::Changes;
use super::cluster::Cluster;
use super::engine::{Command, Engine};
use super::keys::{Granted, Unlocked};
use super::observer::{DiskId, DiskState, request_changes, request_layers};
use super::polling;
use super::snapshot_reader::follow_snapshot;
use super::worker::{ToChannel, request_work};
use crate::core::{ClientLimits, Delays, KnownSize, SessionProgress, SizeMark, StackState, VolumeClient};
use ashlar_types::control::{AttachGrant, BaseLayer, ControlError, ControlRequest};
use ashlar_types::export::Terms;
use ashlar_types::{
    AttachmentId, BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, BootId, Completions, DeviceInfo,
    DiskName, Generation, JobId, LayerId, NameError, SectorSize, SessionId, StableId, format_bytes,
};
use ashlar_wire_control::ControlClientError;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// The first retry delay when opening a volume that is being taken over. It doubles up to [`FENCING_RETRY_MAX`]. In a
/// healthy cluster, a barrier takes a few milliseconds.
const FENCING_RETRY_MIN: Duration = Duration::from_millis(3);
const FENCING_RETRY_MAX: Duration = Duration::from_millis(50);
/// The timeout begins again whenever the cluster has this many fewer pending barriers.
const BARRIERS_OF_PROGRESS: usize = 16;
/// A caller with a shorter timeout does not want to wait in that queue.
const QUEUE_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// The size of the cache for a clone's parent, if the clone is opened without a gateway.
const BASE_CACHE_BYTES: u64 = 64 << 20;

/// Why a volume cannot be opened. The messages are meant for users.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{0}")]
    Name(#[from] NameError),
    /// There is no such volume, or it isn't attached to this gateway.
    #[error("{} is not attached to gateway {gateway}: {reason}", describe(.name))]
    NotAttached { name: DiskName, gateway: String, reason: ControlError },
    /// The previous holder is not fenced yet. A later attempt may succeed.
    #[error("{} is still being taken over: waiting for {waiting_for}", describe(.name))]
    Fencing { name: DiskName, waiting_for: String },
    /// This process lost the attachment, and has not been granted it again.
    #[error("{} was fenced here: it was taken over or deleted; attach it again to use it", describe(.name))]
    Fenced { name: DiskName },
    #[error("{}: {reason}", describe(.name))]
    Refused { name: DiskName, reason: ControlError },
    #[error("{}: {source}", describe(.name))]
    Control { name: DiskName, source: ControlClientError },
    #[error("the gateway is shutting down")]
    ShuttingDown,
}

fn describe(name: &DiskName) -> String {
    let kind = if name.snapshot.is_some() { "snapshot" } else { "volume" };
    format!("{kind} {name}")
}

/// The gateway process that opens attachments.
#[derive(Clone, Debug)]
pub(super) struct Holder {
    /// The gateway's name in the cluster.
    pub(super) gateway: String,
    pub(super) boot: BootId,
}

/// The state that the engine shares with the volume's handles.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) name: DiskName,
    /// The volume's size in bytes.
    pub(super) size: AtomicU64,
    pub(super) fenced: AtomicBool,
    /// Whether the session has ended with requests in flight, which may still take effect.
    pub(super) is_cut_off: AtomicBool,
    /// The newest [`StackState`] that the core knows, packed into bits.
    pub(super) stack: AtomicU64,
    read_only: bool,
    pub(super) session: SessionId,
    pub(super) granted_by: GrantedBy,
}

/// The source of a session's grant, which determines how its stack is refreshed.
#[derive(Clone, Debug)]
pub(super) enum GrantedBy {
    /// An attachment. `Bases` opens the base that the volume gets when it migrates.
    Attachment(Arc<Bases>),
    /// The volume is read as the parent of clones, without an attachment.
    Clones(BaseLayer),
    /// Only the volume's layers are queried, without an attachment.
    Observer(DiskId),
    /// Like `Observer`, for only the layers above this one.
    Changes(DiskId, LayerId),
    /// A snapshot is read without an attachment.
    Snapshot(DiskId),
    /// A job's worker fills the volume.
    Job(JobId),
    /// The worker with this session reads the layer that its job copies.
    Copy(JobId, SessionId),
}

/// A volume's session. Dropping the last handle ends the session and fails the requests in flight, so call
/// [`Volume::close`] first.
#[derive(Debug)]
pub struct Volume {
    shared: Arc<Shared>,
    commands: mpsc::UnboundedSender<Command>,
    size: Mutex<KnownSize>,
    /// Serializes shrinks.
    shrinking: tokio::sync::Mutex<()>,
    stable_id: StableId,
    attachment: AttachmentId,
    generation: Generation,
    sector_size: SectorSize,
    terms: watch::Sender<Terms>,
    changes: Arc<Changes>,
    runtime: Handle,
}

impl Volume {
    /// Opens a volume or snapshot that is attached to `gateway`, and waits up to `timeout` for a takeover. `boot`
    /// identifies this process. The same process may reopen a volume only through a [`Gateway`](super::Gateway), which
    /// remembers the op numbers that the session has used.
    pub async fn open(
        cluster: &Cluster,
        name: &DiskName,
        gateway: &str,
        boot: BootId,
        timeout: Duration,
    ) -> Result<Arc<Volume>, OpenError> {
        let holder = Holder { gateway: gateway.to_owned(), boot };
        let grant = request_grant(cluster, name, &holder, timeout).await?;
        let limits = ClientLimits::default();
        let bases = Arc::new(Bases::new(cluster.clone(), limits, BASE_CACHE_BYTES));
        Volume::start(cluster, grant, limits, SessionProgress::default(), &bases).await
    }

    /// Starts the session for a grant. `progress` is where this process last stopped using the same session id.
    pub(super) async fn start(
        cluster: &Cluster,
        granted: Granted,
        limits: ClientLimits,
        progress: SessionProgress,
        bases: &Arc<Bases>,
    ) -> Result<Arc<Volume>, OpenError> {
        let name = granted.grant.name.clone();
        let grant = granted.unlock(cluster).await.map_err(|source| match source {
            ControlClientError::Refused(reason) => OpenError::Refused { name, reason },
            source => OpenError::Control { name, source },
        })?;
        let base = bases.under(&grant.grant).await?;
        Ok(Volume::run(cluster, grant, limits, progress, base, GrantedBy::Attachment(bases.clone())))
    }

    /// Starts a session whose key and base are at hand.
    pub(super) fn run(
        cluster: &Cluster,
        Unlocked { grant, cipher }: Unlocked,
        limits: ClientLimits,
        progress: SessionProgress,
        base: Option<Arc<BaseDisk>>,
        granted_by: GrantedBy,
    ) -> Arc<Volume> {
        assert!(grant.base.is_some() == base.is_some(), "a volume's base is opened before its session starts");
        let (size, sector_size) = (grant.size, grant.sector_size);
        // A restart in place continues all sessions while their guests wait.
        if progress == SessionProgress::default() {
            tracing::info!(
                volume = %grant.name, id = %grant.volume, session = %grant.session, generation = %grant.generation,
                size, read_only = grant.read_only, "opened"
            );
        }
        let stack = StackState { revision: grant.stack_revision, has_base: grant.base.is_some() };
        let changes = Arc::new(Changes::new(cluster, &grant, &granted_by));
        let shared = Arc::new(Shared {
            name: grant.name.clone(),
            size: AtomicU64::new(size),
            fenced: AtomicBool::new(false),
            is_cut_off: AtomicBool::new(false),
            stack: AtomicU64::new(stack.to_bits()),
            read_only: grant.read_only,
            session: grant.session,
            granted_by,
        });
        let (commands, receiver) = mpsc::unbounded_channel();
        cluster.add_volume(&commands);
        let (attachment, terms) = (grant.attachment, watch::Sender::new(Terms::clone(&grant.terms)));
        // The limits are queued before any request. Sending cannot fail, because the receiver is still in scope.
        let _ = commands.send(Command::Terms(grant.terms.clone()));
        let (stable_id, generation) = (StableId::of_first(grant.first_id), grant.generation);
        let mut core = VolumeClient::resume(grant, limits, progress);
        if let Some(cipher) = cipher {
            core.set_cipher(core.volume(), cipher);
        }
        core.set_read_policy(cluster.read_policy());
        if matches!(shared.granted_by, GrantedBy::Attachment(_)) {
            core.keep_clone_map();
        }
        let engine = Engine::new(core, limits, shared.clone(), cluster.clone(), base, (commands.downgrade(), receiver));
        let runtime = Handle::current();
        runtime.spawn(engine.run());
        let (size, shrinking) = (Mutex::new(KnownSize::new(size)), tokio::sync::Mutex::new(()));
        Arc::new(Volume {
            shared,
            commands,
            size,
            shrinking,
            stable_id,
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

    pub(super) fn stable_id(&self) -> StableId {
        self.stable_id
    }

    pub(super) fn attachment(&self) -> AttachmentId {
        self.attachment
    }

    pub(super) fn generation(&self) -> Generation {
        self.generation
    }

    /// Subscribes to the current export policy and QoS limits.
    pub(super) fn terms(&self) -> watch::Receiver<Terms> {
        self.terms.subscribe()
    }

    /// Updates the export policy and QoS limits. Replies may arrive out of order, so older revisions are ignored.
    pub(super) fn update_terms(&self, terms: Terms) {
        self.terms.send_if_modified(|known| {
            if terms.revision <= known.revision {
                return false;
            }
            known.revision = terms.revision;
            let has_changed = *known != terms;
            *known = terms;
            if has_changed {
                // Sending under the lock keeps the updates in order. An engine that has ended needs no limits.
                let _ = self.commands.send(Command::Terms(Box::new(known.clone())));
            }
            has_changed
        });
    }

    /// Moves the links to OSDs, with checksums and encryption, to these runtimes. Call it before the first request.
    pub(super) fn use_helpers(&self, helpers: &[Handle]) {
        if !helpers.is_empty() {
            // An engine that has ended has no links.
            let _ = self.commands.send(Command::UseHelpers(helpers.to_vec()));
        }
    }

    /// Disables the QoS limits for as long as the volume is open.
    pub(super) fn lift_limits(&self) {
        // An engine that has ended has no limits to lift.
        let _ = self.commands.send(Command::LiftLimits);
    }

    pub(super) fn take_delays(&self) -> oneshot::Receiver<Delays> {
        let (reply, receiver) = oneshot::channel();
        // If the engine has ended, the receiver fails.
        let _ = self.commands.send(Command::TakeDelays(reply));
        receiver
    }

    pub(super) fn size(&self) -> u64 {
        self.shared.size.load(Ordering::Acquire)
    }

    /// Whether the attachment was lost; all requests fail then.
    pub fn is_fenced(&self) -> bool {
        self.shared.fenced.load(Ordering::Acquire)
    }

    /// Asks an OSD whether it still accepts this session, which [`Volume::is_fenced`] knows only after a request.
    pub(super) async fn is_accepted(&self) -> bool {
        let (sender, mut replies) = mpsc::unbounded_channel();
        let completions: Arc<dyn Completions> = Arc::new(ToChannel(sender));
        let op = BlockOp::Layers { offset: 0, len: 1, with_base: false, above: None };
        self.submit(BlockRequest { tag: 0, op }, &completions);
        drop(completions);
        !matches!(replies.recv().await, None | Some((_, Err(BlockError::Fenced | BlockError::ShuttingDown))))
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.shared.is_cut_off.load(Ordering::Acquire)
    }

    /// The newest stack that the session knows. Every completed request used this stack or an older one.
    pub(super) fn stack(&self) -> StackState {
        StackState::from_bits(self.shared.stack.load(Ordering::Acquire))
    }

    pub fn size_mark(&self) -> SizeMark {
        self.known_size().mark()
    }

    fn known_size(&self) -> MutexGuard<'_, KnownSize> {
        self.size.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the size that the metadata service reported. `mark` is the [`Volume::size_mark`] from before the query.
    pub fn resize(&self, size: u64, mark: SizeMark) {
        let mut known = self.known_size();
        if known.learn(size, mark) {
            // Queue this before publishing the size, so that it precedes every request that relies on the new size.
            // Sending fails only if the engine has ended, and then the size does not matter.
            let _ = self.commands.send(Command::Resized(size));
        }
        // Publish without waiting for the engine, so that a client that opens the volume now sees the size.
        self.shared.size.store(known.bytes(), Ordering::Release);
    }

    /// Waits until no other shrink is running.
    pub(super) async fn shrinking(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.shrinking.lock().await
    }

    /// Refuses requests that extend beyond byte `end`. The receiver resolves once none is in flight, and fails if the
    /// session ends first.
    pub(super) fn hold(&self, end: u64) -> oneshot::Receiver<()> {
        let (held, reply) = oneshot::channel();
        let mut known = self.known_size();
        known.hold();
        // If the engine has ended, the receiver fails.
        let _ = self.commands.send(Command::Hold { end, held });
        reply
    }

    /// Submits a request for the owner of the hold, which may extend beyond it.
    pub(super) fn submit_beyond_hold(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        let tag = request.tag;
        if self.commands.send(Command::SubmitBeyondHold(request, completions.clone())).is_err() {
            completions.complete(tag, Err(BlockError::ShuttingDown));
        }
    }

    /// Ends the hold. `size` must have been queried after every operation that might change it.
    pub(super) fn release(&self, size: u64) {
        let mut known = self.known_size();
        known.release(size);
        let _ = self.commands.send(Command::Release(size));
        self.shared.size.store(size, Ordering::Release);
    }

    /// Refuses new requests, waits up to `timeout` for those in flight, and fails the rest. Returns the numbers that
    /// the session has reached, or `None` if it was already closed.
    pub async fn close(&self, timeout: Duration) -> Option<SessionProgress> {
        let (closed, reply) = oneshot::channel();
        self.commands.send(Command::Close { deadline: Instant::now() + timeout, closed }).ok()?;
        reply.await.ok()
    }

    /// Answers a query for the layers above `above` from a second session, or else from this one.
    fn query_changes(
        &self,
        above: LayerId,
        offset: u64,
        len: u64,
        request: BlockRequest,
        completions: &Arc<dyn Completions>,
    ) {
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
}

impl BlockDevice for Volume {
    fn info(&self) -> DeviceInfo {
        let size = self.size();
        DeviceInfo {
            size,
            sector_size: self.sector_size,
            read_only: self.shared.read_only,
            description: format!("Ashlar {}, {}", describe(&self.shared.name), format_bytes(size)),
        }
    }

    /// Puts the request into the engine's queue, which is bounded only by what the callers keep in flight.
    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        if let BlockOp::Layers { offset, len, above: Some(above), .. } = request.op
            && len > 0
            && offset.checked_add(len).is_some_and(|end| end <= self.size())
            && !self.is_fenced()
        {
            return self.query_changes(above, offset, len, request, completions);
        }
        polling::note_activity();
        let tag = request.tag;
        if self.commands.send(Command::Submit(request, completions.clone())).is_err() {
            completions.complete(tag, Err(BlockError::ShuttingDown));
        }
    }

    fn tell_waits(&self) {
        // An engine that has ended has no requests.
        let _ = self.commands.send(Command::ReportWaits);
    }
}

/// Fetches the session's current grant. The request changes nothing, so a session that has ended without noticing
/// cannot take the volume back. Returns `None` for an unexpected reply.
pub(super) async fn request_stack(cluster: &Cluster, shared: &Shared) -> Result<Option<Granted>, ControlClientError> {
    let (name, session) = (&shared.name, shared.session);
    Ok(match shared.granted_by {
        GrantedBy::Attachment(_) => {
            let granted =
                Granted::request(cluster, ControlRequest::SessionGrant { name: name.clone(), session }).await?;
            Some(granted).filter(|granted| granted.grant.session == session)
        }
        GrantedBy::Clones(base) => Some(request_base(cluster, base).await?),
        GrantedBy::Changes(id, above) => Some(Granted::of_layers(request_changes(cluster, id, above).await?)),
        GrantedBy::Snapshot(id) => {
            // After a cutover, the session goes on with this grant's name and id.
            let granted = follow_snapshot(cluster, name, id).await?;
            Some(Granted { grant: AttachGrant { name: name.clone(), session, ..granted.grant }, ..granted })
        }
        GrantedBy::Job(job) => Some(request_work(cluster, job, session).await?.target),
        GrantedBy::Copy(job, worker) => request_work(cluster, job, worker).await?.source,
        GrantedBy::Observer(id) => {
            // The name may belong to another disk by now.
            if DiskState::look(cluster, name).await?.id != id {
                return Err(ControlError::NotFound { what: "disk".to_owned(), name: name.to_string() }.into());
            }
            Some(Granted::of_layers(request_layers(cluster, id, name.clone(), session).await?))
        }
    })
}

/// Returns a random number, derived from the keys that the standard library generates for its hash maps.
pub(super) fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}

/// Opens the attachment, and retries for up to `timeout` until the previous holder is fenced.
pub(super) async fn request_grant(
    cluster: &Cluster,
    name: &DiskName,
    holder: &Holder,
    timeout: Duration,
) -> Result<Granted, OpenError> {
    let (mut deadline, mut pause) = (Instant::now() + timeout, FENCING_RETRY_MIN);
    let mut barriers = cluster.view().barriers.len();
    // A barrier takes longer in a large cluster, where all gateways may be asking at once.
    let delay = ashlar_types::control::control_delay(cluster.view().osds.len());
    let pause_max = FENCING_RETRY_MAX + Duration::from_micros(delay.as_micros() / 2);
    loop {
        let Holder { gateway, boot } = holder.clone();
        let request = ControlRequest::OpenAttachment { name: name.clone(), gateway, boot };
        let refusal = match cluster.control().request(request).await {
            Ok(reply) => {
                return Granted::of_reply(reply).map_err(|source| OpenError::Control { name: name.clone(), source });
            }
            Err(ControlClientError::Refused(refusal)) => refusal,
            Err(source) => return Err(OpenError::Control { name: name.clone(), source }),
        };
        let is_transient = matches!(refusal, ControlError::Fencing { .. } | ControlError::Busy);
        // After a host's evacuation, this barrier may be the last in a long queue, which is worth waiting for while it moves.
        let pending = cluster.view().barriers.len();
        if pending + BARRIERS_OF_PROGRESS <= barriers && timeout >= QUEUE_TIMEOUT_MIN {
            (deadline, barriers) = (Instant::now() + timeout, pending);
        }
        if is_transient && Instant::now() + pause < deadline {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(pause_max);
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
