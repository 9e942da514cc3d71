//! A disk as a program uses it that copies: one call for each request. Over any [`BlockDevice`], or over a disk of the cluster, whose gateway this
//! process is while it works.

use super::allowance::{Allowance, REPORT_DELAY, Shortage, after_outage, has_frozen_layers, room};
use super::cluster::Cluster;
use super::gateway::{Gateway, GatewayOptions, OpenVolume};
use super::volume::{OpenError, Volume};
use ashlar_types::control::{AttachMode, ControlError, ControlRequest};
use ashlar_types::{
    BLOCK_BYTES, BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, BootId, Completions, DiskName, Extent,
    LayerExtent, LayerId, Name, SectorSize,
};
use ashlar_wire_control::{ControlClient, ControlClientError};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{OnceCell, oneshot, watch};

/// How long to wait until the previous holder of an attachment is fenced.
const FENCING_PATIENCE: Duration = Duration::from_secs(30);

const EXTENTS_QUERY_BYTES: u64 = 1 << 30;

type Answer = Result<BlockReply, BlockError>;

#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    #[error(transparent)]
    Control(#[from] ControlClientError),
    #[error(transparent)]
    Open(#[from] Box<OpenError>),
}

/// Clones are the same disk.
#[derive(Clone)]
pub struct Disk {
    inner: Arc<Inner>,
    /// See [`Disk::sparing_guests`].
    allowance: Option<Arc<tokio::sync::Mutex<Allowance>>>,
}

struct Inner {
    device: Arc<dyn BlockDevice>,
    replies: Arc<Replies>,
    last_tag: AtomicU64,
    /// Of the cluster, to be given back.
    attached: Option<Attached>,
    /// `None` unless the device is a volume of a cluster.
    volume: Option<(Cluster, Name)>,
    has_frozen_layers: OnceCell<bool>,
    is_paused: watch::Sender<bool>,
    /// Held by the one write that asks for room, of all that wait for it.
    polling: tokio::sync::Mutex<()>,
}

struct Attached {
    control: ControlClient,
    gateway: Gateway,
    /// Of this process, as the cluster knows it.
    id: String,
    name: DiskName,
    open: Arc<OpenVolume>,
}

#[derive(Default)]
struct Replies {
    waiting: Mutex<BTreeMap<u64, oneshot::Sender<Answer>>>,
}

impl Completions for Replies {
    fn complete(&self, tag: u64, result: Answer) {
        let waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner).remove(&tag);
        // Who asked may have given up.
        let _ = waiting.map(|answer| answer.send(result));
    }
}

impl Disk {
    pub fn over(device: Arc<dyn BlockDevice>) -> Disk {
        Disk::new(device, None, None)
    }

    fn new(device: Arc<dyn BlockDevice>, attached: Option<Attached>, volume: Option<(Cluster, Name)>) -> Disk {
        let inner = Inner {
            device,
            replies: Arc::default(),
            last_tag: AtomicU64::new(0),
            attached,
            volume,
            has_frozen_layers: OnceCell::new(),
            is_paused: watch::Sender::new(false),
            polling: tokio::sync::Mutex::new(()),
        };
        Disk { inner: Arc::new(inner), allowance: None }
    }

    /// The same disk, for a copy into it. Its writes fail with [`BlockError::NoSpace`] once the pool has only the
    /// margin left that copies leave to guests.
    #[must_use]
    pub fn sparing_guests(&self) -> Disk {
        Disk { inner: self.inner.clone(), allowance: Some(Arc::default()) }
    }

    /// Returns the room that there is, if the disk certainly cannot hold `bytes` of data without taking that margin. The
    /// disk's present data counts as room, because a copy may replace it or find it equal.
    pub async fn shortage(&self, bytes: u64) -> Option<Shortage> {
        if bytes <= Allowance::UNCHECKED_BYTES {
            return None;
        }
        let too_little = || async move { self.room().await.filter(|room| *room < bytes) };
        too_little().await?;
        // The OSDs may not have reported a deletion yet.
        tokio::time::sleep(REPORT_DELAY).await;
        let (mut room, mut at) = (too_little().await?, 0);
        while at < self.size() && room < bytes {
            // Lost blocks must not prevent the restore that replaces them.
            for extent in self.extents(at, (self.size() - at).min(EXTENTS_QUERY_BYTES)).await.ok()? {
                room += if extent.zero { 0 } else { extent.len };
                at += extent.len;
            }
        }
        (room < bytes).then_some(Shortage { room })
    }

    async fn room(&self) -> Option<u64> {
        let (cluster, name) = self.inner.volume.as_ref()?;
        Box::pin(after_outage(|| room(cluster, name))).await
    }

    /// Pauses a copy after [`BlockError::NoSpace`], until it is worth repeating the write. Returns `false` if the
    /// cluster does not tell its room.
    pub async fn wait_for_room(&self) -> bool {
        let Some((_, name)) = &self.inner.volume else { return false };
        let set_paused = |now| self.inner.is_paused.send_if_modified(|was| std::mem::replace(was, now) != now);
        tokio::time::sleep(REPORT_DELAY).await;
        let _alone = self.inner.polling.lock().await;
        let Some(mut free) = self.room().await else { return false };
        while free < Allowance::UNCHECKED_BYTES {
            if set_paused(true) {
                tracing::warn!(volume = %name, "a copy waits for room in its pool, which has only the guests' margin left");
            }
            tokio::time::sleep(REPORT_DELAY).await;
            // The volume may have become thick, and then has its own room.
            free = self.room().await.unwrap_or(u64::MAX);
        }
        set_paused(false);
        true
    }

    /// Calls `on_change` with `true` whenever a copy begins to wait for room, and with `false` when it goes on.
    pub async fn watch_pauses(&self, mut on_change: impl FnMut(bool)) -> Infallible {
        let mut is_paused = self.inner.is_paused.subscribe();
        loop {
            is_paused.changed().await.expect("the disk has the sender");
            on_change(*is_paused.borrow_and_update());
        }
    }

    /// Attaches the disk to a gateway `id`, which this process is, and opens it. A process that had it by that name loses it. `boot` is drawn
    /// at random for each call.
    pub async fn attach(
        control: &ControlClient,
        name: &DiskName,
        id: String,
        boot: BootId,
        mode: AttachMode,
        read_only: bool,
    ) -> Result<Disk, AttachError> {
        let request =
            ControlRequest::Attach { name: name.clone(), gateway: id.clone(), mode, read_only, policy: Box::default() };
        match control.request(request).await {
            Ok(_) => {}
            Err(ControlClientError::Refused(ControlError::Attached { holder, .. })) if holder == id => {}
            Err(error) => return Err(error.into()),
        }
        match Disk::open(control, name, id.clone(), boot).await {
            Ok(disk) => Ok(disk),
            Err(error) => {
                // Nothing is said of what this meets: why it could not be opened is what matters.
                let _ = control.request(ControlRequest::Detach { name: name.clone(), gateway: Some(id) }).await;
                Err(error)
            }
        }
    }

    async fn open(control: &ControlClient, name: &DiskName, id: String, boot: BootId) -> Result<Disk, AttachError> {
        let gateway =
            Gateway::connect(Arc::new(control.clone()), id.clone(), boot, GatewayOptions::default(), None).await?;
        let open = gateway.open(&name.to_string()).await.map_err(Box::new)?;
        // Limits are for guests; imports, exports and backups are the cluster's own work.
        open.volume().lift_limits();
        let volume = Some((gateway.cluster().clone(), name.volume.clone()));
        let attached = Attached { control: control.clone(), gateway, id, name: name.clone(), open: open.clone() };
        Ok(Disk::new(open, Some(attached), volume))
    }

    /// Opens a disk that is already attached to `gateway`, without QoS limits, and leaves it attached. The session ends
    /// with the last clone. `boot` must be new for each call, or OSDs would mistake new writes for retries.
    pub async fn open_attached(
        cluster: &Cluster,
        name: &DiskName,
        gateway: &str,
        boot: BootId,
    ) -> Result<Disk, OpenError> {
        let volume = Volume::open(cluster, name, gateway, boot, FENCING_PATIENCE).await?;
        volume.lift_limits();
        Ok(Disk::new(volume, None, Some((cluster.clone(), name.volume.clone()))))
    }

    /// What a gateway is called that works on this disk: names of gateways are no longer than those of disks may be.
    pub fn gateway_name(work: &str, name: &DiskName) -> String {
        let name: String = name.to_string().chars().take(200).collect();
        format!("{work}-{name}")
    }

    /// Tells the metadata service that `gateway` is about to replace the volume's contents, so that no mirror copies
    /// half of that.
    pub async fn begin_overwrite(
        control: &ControlClient,
        name: &Name,
        gateway: &str,
    ) -> Result<(), ControlClientError> {
        control
            .request(ControlRequest::OverwriteBegin { name: name.clone(), gateway: gateway.to_owned() })
            .await
            .map(drop)
    }

    /// Writes the blocks of `data` that differ from the disk's, and returns their length. Snapshots keep sharing the
    /// others, and a mirror does not send them again.
    pub async fn replace(&self, offset: u64, data: Bytes) -> Result<u64, BlockError> {
        const BLOCK: usize = BLOCK_BYTES as usize;
        // Blocks that are lost have to be replaced too.
        let Ok(old) = self.read(offset, data.len() as u32).await else {
            return self.write(offset, data.clone()).await.map(|()| data.len() as u64);
        };
        let differs: Vec<bool> = data.chunks(BLOCK).zip(old.chunks(BLOCK)).map(|(new, old)| new != old).collect();
        let (mut at, mut written) = (0, 0);
        for run in differs.chunk_by(|a, b| a == b) {
            let range = at..data.len().min(at + run.len() * BLOCK);
            at = range.end;
            if !run[0] {
                continue;
            }
            let has_data = old[range.clone()].chunks(BLOCK).all(|block| block.iter().any(|byte| *byte != 0));
            // A write that frees as much as it takes may go on in a full pool.
            let needs_room = !has_data || self.has_frozen_layers().await;
            let disk = Disk { inner: self.inner.clone(), allowance: self.allowance.clone().filter(|_| needs_room) };
            written += range.len() as u64;
            disk.write(offset + range.start as u64, data.slice(range)).await?;
        }
        Ok(written)
    }

    async fn has_frozen_layers(&self) -> bool {
        let Some((cluster, name)) = &self.inner.volume else { return false };
        *self.inner.has_frozen_layers.get_or_init(|| Box::pin(has_frozen_layers(cluster, name))).await
    }

    /// Zeroes the parts of a range that do not read as zeroes yet, and returns their length.
    pub async fn clear(&self, offset: u64, len: u64) -> Result<u64, BlockError> {
        let (mut at, end, mut cleared) = (offset, offset + len, 0);
        while at < end {
            for extent in self.extents(at, (end - at).min(EXTENTS_QUERY_BYTES)).await? {
                if !extent.zero {
                    self.zero(at, extent.len).await?;
                    cleared += extent.len;
                }
                at += extent.len;
            }
        }
        Ok(cleared)
    }

    /// Bytes.
    pub fn size(&self) -> u64 {
        self.inner.device.info().size
    }

    pub fn sector_size(&self) -> SectorSize {
        self.inner.device.info().sector_size
    }

    async fn run(&self, op: BlockOp) -> Answer {
        if let (BlockOp::Write { data, .. }, Some(allowance), Some((cluster, name))) =
            (&op, &self.allowance, &self.inner.volume)
        {
            Box::pin(allowance.lock().await.take(data.len() as u64, || room(cluster, name))).await?;
        }
        let tag = self.inner.last_tag.fetch_add(1, Ordering::Relaxed) + 1;
        let (answer, answered) = oneshot::channel();
        self.inner.replies.waiting.lock().unwrap_or_else(PoisonError::into_inner).insert(tag, answer);
        let completions: Arc<dyn Completions> = self.inner.replies.clone();
        self.inner.device.submit(BlockRequest { tag, op }, &completions);
        answered.await.unwrap_or(Err(BlockError::ShuttingDown))
    }

    pub async fn read(&self, offset: u64, len: u32) -> Result<Bytes, BlockError> {
        let BlockReply::Data(mut pieces) = self.run(BlockOp::Read { offset, len }).await? else {
            unreachable!("a read is answered with data");
        };
        if let [_] = pieces[..] {
            return Ok(pieces.remove(0));
        }
        let mut whole = BytesMut::with_capacity(len as usize);
        pieces.iter().for_each(|piece| whole.extend_from_slice(piece));
        Ok(whole.freeze())
    }

    pub async fn write(&self, offset: u64, data: Bytes) -> Result<(), BlockError> {
        self.run(BlockOp::Write { offset, data }).await.map(drop)
    }

    /// The range reads as zeroes, and has no space of its own.
    pub async fn zero(&self, offset: u64, len: u64) -> Result<(), BlockError> {
        self.run(BlockOp::Discard { offset, len }).await.map(drop)
    }

    /// Of the beginning of the range at least.
    pub async fn extents(&self, offset: u64, len: u64) -> Result<Vec<Extent>, BlockError> {
        match self.run(BlockOp::Extents { offset, len }).await? {
            BlockReply::Extents(extents) => Ok(extents),
            _ => unreachable!("a question for extents is answered with some"),
        }
    }

    /// Which layer has what, of the beginning of the range at least. `with_base`: also of those that the disk stands on, as a clone.
    pub async fn layers(&self, offset: u64, len: u64, with_base: bool) -> Result<Vec<LayerExtent>, BlockError> {
        match self.run(BlockOp::Layers { offset, len, with_base, above: None }).await? {
            BlockReply::Layers(extents) => Ok(extents),
            _ => unreachable!("a question for layers is answered with some"),
        }
    }

    /// Like [`Disk::layers`], but blocks that are in no layer newer than `above` may be reported as in no layer. The
    /// cost then follows the changes since that layer was frozen.
    pub async fn changes(&self, offset: u64, len: u64, above: LayerId) -> Result<Vec<LayerExtent>, BlockError> {
        match self.run(BlockOp::Layers { offset, len, with_base: false, above: Some(above) }).await? {
            BlockReply::Layers(extents) => Ok(extents),
            _ => unreachable!("a question for layers is answered with some"),
        }
    }

    pub async fn flush(&self) -> Result<(), BlockError> {
        self.run(BlockOp::Flush).await.map(drop)
    }

    /// Waits for what is under way and gives the disk back to the cluster, if it is of one.
    pub async fn detach(self) -> Result<(), ControlClientError> {
        let Some(attached) = &self.inner.attached else { return Ok(()) };
        attached.gateway.shutdown().await;
        if attached.open.is_fenced() {
            // Somebody else has it by now, maybe by the same gateway's name.
            return Ok(());
        }
        let (name, gateway) = (attached.name.clone(), Some(attached.id.clone()));
        attached.control.request(ControlRequest::Detach { name, gateway }).await.map(drop)
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.inner.attached.as_ref().map(|attached| &attached.name);
        f.debug_struct("Disk").field("name", &name).finish_non_exhaustive()
    }
}
