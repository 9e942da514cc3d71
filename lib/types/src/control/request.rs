//! All that can be asked of the metadata service.
//!
//! The Raft log stores variants and fields by name, so renaming one changes a format; their order does not matter.
//! [`ControlRequest::properties`] is the table of how each request is handled.

use super::idle::IdleReport;
use super::{
    AttachMode, DiskMode, OsdHeartbeat, OsdReport, OverCommit, PgChange, PropertyChange, Provision, RequestProperties,
};
#[cfg(doc)]
use super::{ControlError, ControlReply};
use crate::encryption::EncryptionRequest;
use crate::erasure::Code;
use crate::export::ExportPolicy;
use crate::layout::{FailureDomain, OsdChange, PoolSpec, Scope, Supposition};
use crate::lock::{LockRule, LockTime};
use crate::mirror::{MirrorChange, MirrorContact, MirrorQuery};
use crate::monitoring::{ActivityReport, DaemonId, DaemonReport, EventCursor, PathReport};
use crate::operations::SettingChange;
use crate::qos::Qos;
use crate::records::{RecordKey, RecordsChange};
use crate::scrub::{ScrubCursor, ScrubReport, ScrubTarget};
use crate::source::{Import, Source};
use crate::wipe::WipeReport;
use crate::{
    AttachmentId, BootId, DiskName, Epoch, JobId, LayerId, Level, MdsId, Name, OsdId, PgId, Revision, SessionId,
    SnapshotId, VolumeId, WipeId,
};
use serde::{Deserialize, Serialize};

/// What daemons and the command line ask of the metadata service. Each changes state through Raft, except those marked
/// *read*.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlRequest {
    PoolCreate {
        spec: Box<PoolSpec>,
        /// The erasure code, if any. The spec's `replicas` and `min_size` are then `k + m` and `k`.
        code: Option<Code>,
    },
    /// Answered by [`ControlReply::Pool`].
    PoolRename {
        name: Name,
        to: Name,
    },
    /// Deletes a pool and its PGs. Refused while the pool has volumes, including deleted ones that are still kept.
    PoolDelete {
        name: Name,
    },
    /// Like `SpaceUse`, with an entry for every volume.
    SpaceUseOfAll,
    SettingSet {
        change: SettingChange,
    },
    /// Answered by [`ControlReply::Settings`] with the values in force. The view tells which of them are set.
    SettingList,
    /// Begins a host's maintenance, or sets its expiry again. Refused if a PG could not take writes without the host.
    MaintenanceEnter {
        host: String,
        seconds: u64,
        /// Seconds since 1970. The leader replaces it with its own time.
        at: u64,
    },
    MaintenanceExit {
        host: String,
    },
    /// Read.
    PoolList,
    /// A volume that is to have its space reserved is `Creating` until all OSDs keep it free; if they can't, it is gone again.
    /// Ask by `VolumeShow`.
    VolumeCreate {
        name: Name,
        size: u64,
        pool: Option<Name>,
        provision: Provision,
        /// Whether blocks are zeroed when they are freed, from the first block on.
        wipe_freed: bool,
    },
    /// Refused while the volume or one of its snapshots is attached, or a job works on it. Answered by [`ControlReply::Volume`].
    VolumeRename {
        name: Name,
        to: Name,
    },
    /// Applies all the changes in order, or none. Answered by [`ControlReply::Volume`].
    VolumeUpdate {
        name: Name,
        changes: Vec<PropertyChange>,
    },
    /// Read.
    VolumeList,
    /// Read.
    VolumeShow {
        name: Name,
    },
    /// For good, whatever its pool says. Refused while it has snapshots, unless they are to go with it.
    VolumeDelete {
        name: Name,
        with_snapshots: bool,
    },
    /// Deletes a volume for good if it has never been attached, snapshotted or worked on, and is refused otherwise.
    VolumeDeleteUnused {
        volume: VolumeId,
    },
    VolumeExtend {
        name: Name,
        size: u64,
    },
    /// Freezes what a volume holds under a name, and gives the volume a new top layer. The answer says `Creating` until every PG has passed
    /// the barrier: only then nothing that is written can still come into the snapshot. Ask by `SnapshotShow`.
    SnapshotCreate {
        volume: Name,
        name: Name,
        /// Seconds since 1970 by the clock of who asks; kept as it is.
        taken_at: u64,
        /// A volume that has its space reserved keeps that for what it overwrites, so a snapshot needs as much again. With this it becomes thin instead.
        thin: bool,
    },
    /// Refused while the snapshot is attached or belongs to a group. Answered by [`ControlReply::Snapshot`].
    SnapshotRename {
        volume: Name,
        name: Name,
        to: Name,
    },
    /// Read: of one volume, or of all.
    SnapshotList {
        volume: Option<Name>,
    },
    /// Read.
    SnapshotShow {
        volume: Name,
        name: Name,
    },
    /// Makes a volume what its snapshot is; what was written since goes into an undo snapshot. Refused while it is attached, unless `force` fences the holders.
    VolumeRevert {
        volume: Name,
        snapshot: Name,
        force: bool,
    },
    /// Makes volumes that are at first what a snapshot is and share its layers (linked clones). All of them or none. Answered by
    /// [`ControlReply::Volumes`], in the order of the names.
    VolumeClone {
        source: DiskName,
        names: Vec<Name>,
        /// `None`: that of the snapshot's volume.
        pool: Option<Name>,
    },
    /// Gives a volume to a gateway, or, always read-only, one of its snapshots. A volume is refused if it is attached, unless `mode` says
    /// otherwise; a snapshot may be attached by many.
    Attach {
        name: DiskName,
        gateway: String,
        mode: AttachMode,
        read_only: bool,
        /// An attachment that is taken over gets this policy; one that already exists must have it.
        policy: Box<ExportPolicy>,
    },
    Detach {
        name: DiskName,
        gateway: Option<String>,
    },
    /// A gateway process begins (or, with the same boot, continues) to serve an attachment it was given. A new boot raises the generation and
    /// passes the barrier; [`ControlError::Fencing`] until that is done: ask again.
    OpenAttachment {
        name: DiskName,
        gateway: String,
        boot: BootId,
    },
    /// Read: the attachments a gateway may serve.
    AttachmentList {
        gateway: Option<String>,
    },
    /// Where gateways tell how they are reached.
    RegisterGateway {
        gateway: String,
        boot: BootId,
        nbd_address: String,
        nbd_socket: String,
    },
    /// Deletes the registration of a gateway, if there is one. Refused while a volume is attached to the gateway.
    GatewayRemove {
        gateway: String,
    },
    /// Gives out the next OSD id to a new disk (before `mkfs`).
    OsdCreate {
        host: String,
    },
    /// An OSD process has started. A boot id that differs from the known one proves the older process dead.
    OsdRegister {
        osd: OsdId,
        boot: BootId,
        address: String,
        host: String,
        capacity: u64,
    },
    /// Not in Raft: the leader's memory only. Every 100 ms or so.
    OsdHeartbeat(OsdHeartbeat),
    /// The OSD's own orderly end.
    OsdStopping {
        osd: OsdId,
        boot: BootId,
    },
    /// A primary (or a member that finds itself damaged) asks for a new configuration: compare-and-set on `epoch`.
    PgChange {
        pg: PgId,
        epoch: Epoch,
        from: OsdId,
        change: PgChange,
    },
    /// A primary has passed a barrier in these PGs.
    BarrierPassed {
        barrier: u64,
        pgs: Vec<PgId>,
    },
    /// Read: what changed since a revision; answered at once, even when nothing did. `Watch` on the network is a stream of these.
    ViewSince {
        revision: Revision,
    },
    /// Read, of the leader's memory: who leads and what OSDs last told of their space.
    ServiceStatus,
    /// Asks for a scrub of these PGs: by an operator or by an OSD.
    ScrubStart {
        target: ScrubTarget,
        deep: bool,
    },
    /// Withdraws the wishes of these PGs that are not fulfilled.
    ScrubCancel {
        target: ScrubTarget,
    },
    /// A primary has scrubbed a PG in this epoch. Refused in a later one: its members are others.
    ScrubDone {
        pg: PgId,
        epoch: Epoch,
        from: OsdId,
        report: ScrubReport,
    },
    /// A primary stores how far its scrub has got. `None` makes the next primary start from the beginning.
    ScrubProgress {
        pg: PgId,
        epoch: Epoch,
        from: OsdId,
        cursor: Option<Box<ScrubCursor>>,
    },
    /// Read: where the PG's present members may resume its scrub.
    ScrubCursor {
        pg: PgId,
    },
    /// Sent once a second by an OSD process that is mounting its store, and so cannot register yet.
    OsdStarting {
        osd: OsdId,
        boot: BootId,
        /// The bytes that it has read and written.
        io_bytes: u64,
    },
    /// Read, of the leader's memory: the histograms that OSDs have told.
    PerfStatus,
    /// Read: what is needed to read a frozen layer on which clones stand, and what lies below it in its volume. The grant is of
    /// [`AttachmentId::FROZEN`], and names no session: who asks draws one. Not found once no clone stands on it.
    BaseGrant {
        volume: VolumeId,
        layer: LayerId,
    },
    /// Read: what [`ControlRequest::OpenAttachment`] gave this session, as it is now; for the stack, which may have become another one.
    /// [`ControlError::Fencing`] while a stack that sharers are not told yet is under way, or the session is being fenced; not found once it is.
    SessionGrant {
        name: DiskName,
        session: SessionId,
    },
    /// Takes the name out at once; the space follows in the background. Refused while it is attached.
    SnapshotDelete {
        volume: Name,
        name: Name,
    },
    /// Nothing is left in these PGs of the layer that the merge takes apart.
    MergeDone {
        merge: u64,
        pgs: Vec<PgId>,
    },
    /// Reserves a volume's space, or gives up that it is. To reserve it takes until all OSDs keep it free, as at its making.
    VolumeSet {
        name: Name,
        provision: Provision,
    },
    /// Takes the end of a volume away. Asked by the gateway that alone has it, after it has discarded what was there: so that a volume that grows
    /// again reads as zeroes there.
    VolumeShrink {
        name: Name,
        size: u64,
        gateway: String,
    },
    /// `None`: any number of volumes of any size.
    PoolSet {
        name: Name,
        over_commit: Option<OverCommit>,
    },
    /// Read, of the leader's memory: what is used on the OSDs, by pools and by this volume.
    SpaceUse {
        volume: Option<Name>,
    },
    /// Takes a snapshot of this name of each of the volumes, all at one moment: none holds a write without those that were answered before it
    /// was sent, whichever of the volumes they went to. All of them or none, but for independent disks, which are left out. Answered by [`ControlReply::SnapshotGroup`], which says `Creating`
    /// until all are available; ask by `SnapshotGroupShow`.
    SnapshotGroupCreate {
        name: Name,
        volumes: Vec<Name>,
        /// As in `SnapshotCreate`.
        taken_at: u64,
    },
    /// Read.
    SnapshotGroupList,
    /// Read.
    SnapshotGroupShow {
        name: Name,
    },
    /// Deletes the snapshots that are left of it; refused whole while one of them is attached. Those of volumes in the bin stay there.
    SnapshotGroupDelete {
        name: Name,
    },
    /// Begins the job that gives a clone what it reads from its base; or, while that runs, is answered with it.
    VolumeFlatten {
        name: Name,
        /// Bytes a second; `None`: as fast as it goes.
        rate: Option<u64>,
    },
    /// Read.
    JobList,
    JobSet {
        job: JobId,
        rate: Option<u64>,
        paused: bool,
    },
    /// What it has done stays.
    JobCancel {
        job: JobId,
    },
    /// A gateway process has time for a job that nobody works on. Answered by [`ControlReply::JobTaken`].
    JobTake {
        gateway: String,
        boot: BootId,
        /// It has time for nothing but volumes of its own that are to be shrunk.
        shrinks_only: bool,
    },
    /// Read: what the worker of this session needs, as it is now. [`ControlError::Fencing`] while an earlier worker may still be at it, or what it
    /// works on is still changing: ask again. Not found once another one has the job, or nobody.
    JobGrant {
        job: JobId,
        session: SessionId,
    },
    /// How far a worker is, often enough that nobody else is given its job. Refused as `JobGrant` is; answered with the job.
    JobProgress {
        job: JobId,
        session: SessionId,
        /// Bytes.
        position: u64,
        /// Bytes that this worker has written.
        filled: u64,
        trouble: Option<String>,
    },
    /// All of it is done.
    JobDone {
        job: JobId,
        session: SessionId,
    },
    /// How long the volumes of a pool are kept when they are deleted.
    PoolKeepDeleted {
        name: Name,
        /// Seconds; 0: not at all.
        retention: u64,
    },
    /// Deletes a volume so that it can be brought back, with its snapshots: for so many seconds, or as long as its pool says. Where that is
    /// nothing it is deleted as by `VolumeDelete`, and answered so; else by [`ControlReply::Bin`]. Refused while it is attached.
    VolumeToBin {
        name: Name,
        /// Where it is deleted for good.
        with_snapshots: bool,
        retention: Option<u64>,
        /// Seconds since 1970; the leader replaces it by its own clock.
        at: u64,
    },
    /// Read: the volumes in the bin.
    BinList,
    /// Brings a volume back, under the name that it had or another one. Answered by [`ControlReply::Volume`].
    BinRestore {
        volume: VolumeId,
        name: Option<Name>,
    },
    /// Deletes a volume in the bin as `VolumeDelete` would, with its snapshots.
    BinPurge {
        volume: VolumeId,
    },
    /// Deletes a volume as `VolumeDelete` would, and then has all OSDs wipe their free space, in which its blocks lie. Of one that is being
    /// deleted: the latter. Answered by [`ControlReply::Wipes`] with the record of it.
    VolumeWipe {
        name: Name,
        with_snapshots: bool,
        /// Seconds since 1970; the leader replaces it by its own clock.
        at: u64,
    },
    /// The same of a volume in the bin.
    BinWipe {
        volume: VolumeId,
        at: u64,
    },
    /// Read: all records of wipes.
    WipeList,
    /// An OSD has wiped all that was free when these volumes were gone from it.
    WipeDone {
        osd: OsdId,
        wipes: Vec<WipeId>,
        report: WipeReport,
    },
    /// Takes away the record of a wipe that is done. With `give_up` one that waits for OSDs is done without them.
    WipeForget {
        wipe: WipeId,
        give_up: bool,
    },
    /// Makes volumes disks of a mode: all of them or none. Refused while one is attached. Answered by [`ControlReply::Volumes`], in the order of the
    /// names.
    VolumeSetMode {
        names: Vec<Name>,
        mode: DiskMode,
    },
    /// Purges a volume in the bin, or wipes it as `BinWipe` does, if it has expired by the leader's clock. Answered as a wipe is, or by
    /// [`ControlReply::Bin`] with what was purged, which is nothing where it has not expired. The leader makes another command of it: in no log.
    BinPurgeExpired {
        volume: VolumeId,
        secure: bool,
    },
    /// Begins the job by which the gateway that alone has a volume takes its end away; or, while that runs, is answered with it.
    ShrinkStart {
        name: Name,
        size: u64,
        /// Discard the data that lies there.
        force: bool,
    },
    /// A shrink is over. Not found where that is known already, or the worker is another one.
    ShrinkEnd {
        job: JobId,
        session: SessionId,
        /// The session of the disk behind whose new end there is nothing any more and nobody writes. The volume gets its size if that is who has it.
        disk: SessionId,
        /// Why the volume keeps its size.
        refusal: Option<String>,
    },
    /// Puts and deletes records, and asks something of the cluster with it: all or nothing. Answered by [`ControlReply::RecordsChanged`].
    RecordsChange(Box<RecordsChange>),
    /// Read: what changed of the records since a revision; 0: all of them.
    RecordsSince {
        revision: Revision,
        /// As the answer before told it; 0 at first.
        whole_at: Revision,
    },
    /// From now on what these volumes give up is overwritten by itself, or is not: all of them or none. Answered by [`ControlReply::Volumes`], in the
    /// order of the names.
    VolumeSetWipeFreed {
        names: Vec<Name>,
        on: bool,
    },
    /// Read: the records whose keys begin with this, by key, from behind `after` on. Answered by [`ControlReply::Records`].
    RecordsOf {
        prefix: String,
        after: Option<RecordKey>,
    },
    /// Gives the attachment of a volume that one gateway has to another one. It stays the same attachment: in its mode, and with what was written to a
    /// non-persistent volume. The gateway that had it is fenced before the other one is granted anything. Asked again it is answered the same.
    MoveAttachment {
        name: DiskName,
        from: String,
        to: String,
    },
    /// Says where an OSD stands, how much it takes, or that it is to hold nothing. Its PGs move in the background.
    OsdSet {
        osd: OsdId,
        change: OsdChange,
    },
    /// Forgets an OSD that is down and that no PG has as a member any more.
    OsdRemove {
        osd: OsdId,
    },
    /// How often and how far apart a pool keeps its data; `None`: as before. Copies come and go in the background. Answered by [`ControlReply::Pool`].
    PoolSetCopies {
        name: Name,
        replicas: Option<u8>,
        min_size: Option<u8>,
        failure_domain: Option<FailureDomain>,
    },
    /// Whether PGs exchange members only to be better balanced.
    BalancePause {
        paused: bool,
    },
    /// Read: what moves until nothing more is to be gained, as things are and if these were so too. Answered by [`ControlReply::MovePlan`].
    MovePlan {
        suppose: Vec<Supposition>,
    },
    /// Read: what would move after this change, or why it would be refused. Answered by [`ControlReply::MovePlan`].
    PoolPlan {
        name: Name,
        change: Box<super::PlacementChange>,
    },
    /// Read: the nodes of the metadata service. Answered by [`ControlReply::MdsNodes`].
    MdsList,
    /// Adds a node to the metadata service, which is started with an empty folder afterwards; it votes when it has caught up.
    MdsAdd {
        node: MdsId,
        /// `HOST:PORT`
        address: String,
    },
    MdsRemove {
        node: MdsId,
    },
    /// Hands the lead over.
    MdsLead {
        node: MdsId,
    },
    /// Read, of the leader's memory. Answered by [`ControlReply::Levels`].
    LevelStatus,
    /// Ends a rolling upgrade. Refused while a daemon supports less, or, without `force`, is not heard. Below
    /// [`Level::OLDEST`], only the metadata nodes count.
    LevelRaise {
        level: Level,
        force: bool,
    },
    /// Read: the next entries of the audit trail behind this number, from the oldest that is kept. Answered by [`ControlReply::Audit`].
    AuditList {
        after: u64,
    },
    /// Read: the whole state, secrets included. Answered by [`ControlReply::MdsBackup`].
    MdsBackup,
    /// Not in Raft: the leader's memory only. Every other second.
    GatewayHeartbeat {
        gateway: String,
        host: String,
        level: Level,
    },
    /// Read, of the leader's memory. Answered by [`ControlReply::Gateways`].
    GatewayList,
    /// Copies on other OSDs move in the background.
    PoolSetScope {
        name: Name,
        scope: Scope,
    },
    OsdSetClass {
        osd: OsdId,
        class: Option<Name>,
    },
    /// Read, for OSDs only: the keys that verify capabilities. Answered by [`ControlReply::CapabilityKeys`].
    CapabilityKeys,
    /// Moves on to the next key ahead of time. The leader makes another command of it: in no log.
    KeysRotate,
    /// Read: what is needed to ask which layer of a volume or snapshot has each block. Without attachment and session, like `BaseGrant`.
    LayersGrant {
        volume: VolumeId,
        snapshot: Option<SnapshotId>,
    },
    /// Turns TLS on the data path on or off.
    DataTlsSet {
        on: bool,
    },
    /// Returns to the default: TLS between hosts, and none within a host.
    DataTlsReset,
    /// A gateway gets no answer from these OSDs, if any. Answered as `ViewSince`, but by any node that knows a leader, with what it has applied.
    OsdsUnreachable {
        osds: Vec<OsdId>,
        revision: Revision,
    },
    /// What an OSD finds of the members of its PGs; repeated each second for as long as it is so.
    PeersFailing {
        from: OsdId,
        slow: Vec<OsdId>,
        unreachable: Vec<OsdId>,
    },
    /// Read. Answered by [`ControlReply::Recovery`].
    RecoveryStatus,
    /// Begins the job that moves all copies of an OSD to another one of the same host.
    OsdReplace {
        osd: OsdId,
        with: OsdId,
    },
    /// As `OsdRemove`, of an OSD that still is a member of PGs.
    OsdAbandon {
        osd: OsdId,
        /// Also where it has the last in-sync copy, or shards without which nothing can be decoded.
        accept_data_loss: bool,
    },
    /// The pool grows to so many PGs and no further; with `None`, as far as its OSDs call for.
    PoolSetPgs {
        name: Name,
        pgs: Option<u32>,
    },
    /// Read, by an OSD that splits a PG: chunks are stored by layer and placed by volume. Answered by
    /// [`ControlReply::LayerKeys`].
    LayerVolumes {
        layers: Vec<LayerId>,
    },
    /// Replaces the policy of an attachment, also while it is in use. Answered by [`ControlReply::Attachment`].
    AttachmentSetPolicy {
        name: DiskName,
        /// By its id, so that a policy never comes to a later attachment than the one it was meant for.
        attachment: AttachmentId,
        policy: Box<ExportPolicy>,
    },
    /// Replaces the QoS of volumes, also while they are in use: of all of them or none.
    VolumeSetQos {
        names: Vec<Name>,
        qos: Box<Qos>,
    },
    /// Who uses a gateway's volumes and how they fare, in a form that only gateways and commands read; at most
    /// [`CLIENTS_REPORT_BYTES_MAX`](crate::daemon::CLIENTS_REPORT_BYTES_MAX). Kept in the leader's memory for some seconds: in no log.
    ClientsReport {
        gateway: String,
        #[serde(with = "crate::tagged::binary")]
        report: Vec<u8>,
    },
    /// Read, of the leader's memory. Answered by [`ControlReply::Clients`].
    ClientsOf {
        gateway: String,
    },
    /// Begins the job that moves a volume to another pool, in use or not; or, while that runs, is answered with it. Asked for the pool that it is
    /// in, it takes up the copying that was given up.
    VolumeMigrate {
        name: Name,
        pool: Name,
        /// In the new pool; `None`: as it is.
        provision: Option<Provision>,
        /// As in `VolumeFlatten`.
        rate: Option<u64>,
    },
    /// Performs a `VolumeCreate`, `VolumeClone` or `VolumeMigrate`, and encrypts the resulting volumes. A migration may
    /// then stay in its pool, which encrypts the volume or gives it a new key.
    Encrypt(Box<ControlRequest>),
    /// Answered by [`ControlReply::Encryption`] if it reads something.
    Encryption(Box<EncryptionRequest>),
    /// Registers an OSD process after the leader has compared its disk with the metadata. In no log.
    OsdStart {
        process: Box<crate::history::OsdProcess>,
        disk: Box<crate::history::DiskEvidence>,
        /// Recorded in the same log entry as the process, so that no copy is placed before the OSD's drives are known.
        /// `None` keeps the recorded drives.
        hardware: Option<Box<crate::hardware::Hardware>>,
    },
    /// Drops an OSD's copy of one PG, or of all its PGs, and rebuilds it from the other members.
    OsdResync {
        osd: OsdId,
        pg: Option<PgId>,
    },
    /// Kept in the leader's memory. The leader stores the parts that have changed and must survive it.
    DaemonReport(Box<DaemonReport>),
    /// Kept in the leader's memory for a few seconds.
    PathReport(Box<PathReport>),
    /// From a gateway. Kept in the leader's memory for a few seconds.
    ActivityReport(Box<ActivityReport>),
    /// Answered by [`ControlReply::Activity`].
    ActivityStatus,
    /// The leader keeps each OSD's last one in memory.
    OsdReport(Box<OsdReport>),
    /// Stops monitoring a gateway or an API instance until it reports again. Refused while it is up.
    DaemonForget {
        daemon: DaemonId,
    },
    /// Answered by [`ControlReply::Monitor`].
    MonitorStatus,
    /// Answered by [`ControlReply::Summary`].
    Summary,
    /// Sent once a second by a daemon whose timers usually fire this late. Kept in the leader's memory for a few seconds.
    StarvationReport {
        from: DaemonId,
        delay_ms: u64,
    },
    /// Answered by [`ControlReply::Load`].
    LoadStatus {
        /// How many volumes to list, the busiest over all gateways. The leader lists at most 1,000.
        volumes_max: u32,
        /// Lists only the volume with this first id.
        volume: Option<VolumeId>,
    },
    /// Read. Answered by [`ControlReply::Events`].
    EventList {
        cursor: EventCursor,
        limit: u32,
    },
    /// Sets or replaces a [`Mute`](crate::monitoring::Mute).
    HealthMute {
        code: String,
        subject: Option<String>,
        reason: String,
        error: bool,
        seconds: u64,
        /// Seconds since 1970. The leader replaces it with its own time.
        at: u64,
    },
    HealthUnmute {
        code: String,
        subject: Option<String>,
    },
    /// Stretches a pool over two sites, or changes the sites.
    SiteChange(Box<crate::sites::SiteChange>),
    /// Resets the stored error counts of an OSD's disk.
    MediaErrorsClear {
        osd: OsdId,
    },
    /// Records that the reply to `MdsBackup` was saved.
    MdsBackupDone {
        /// Seconds since 1970. The leader replaces it with its own time.
        at: u64,
    },
    /// Answered by [`ControlReply::Mirrors`] with the changed mirror, unless it is gone.
    MirrorChange(Box<MirrorChange>),
    MirrorContact {
        peer: Name,
        contact: Box<MirrorContact>,
    },
    /// Read. Answered by [`ControlReply::Mirrors`].
    MirrorList(Box<MirrorQuery>),
    /// Read: like `LayersGrant`, for only the layers above the given one. Refused if there are none.
    ChangesGrant {
        volume: VolumeId,
        snapshot: Option<SnapshotId>,
        above: LayerId,
    },
    /// Read: a grant to read an available snapshot without an attachment. Nothing keeps the snapshot from being deleted
    /// and merged, so data counts only if this request still succeeds after it was read.
    SnapshotGrant {
        volume: VolumeId,
        snapshot: SnapshotId,
    },
    /// From an OSD. Answered by [`ControlReply::IdleProbe`].
    IdleReport(Box<IdleReport>),
    /// Takes a snapshot of one volume, or a snapshot group of several, for a run of a schedule. Does nothing if one of the
    /// volumes has a snapshot of that run.
    ScheduledCreate {
        run: super::RunId,
        name: Name,
        volumes: Vec<VolumeId>,
        taken_at: u64,
    },
    /// Takes a separate snapshot of each of up to 256 volumes, like a `ScheduledCreate` for each. It leaves out the
    /// volumes for which that would be refused, so the caller asks for those alone to learn the cause.
    ScheduledCreateEach {
        run: super::RunId,
        name: Name,
        volumes: Vec<VolumeId>,
        taken_at: u64,
    },
    /// Declares that the gateway, which has the volume attached exclusively, is about to replace its contents. The
    /// volume's mirror takes no point until that attachment ends.
    OverwriteBegin {
        name: Name,
        gateway: String,
    },
    /// Sets the pool's rule of [locality](crate::locality::LocalPools); `None` removes it.
    PoolSetLocal {
        name: Name,
        delay: Option<u64>,
    },
    /// Read. Answered by [`ControlReply::LocalPools`].
    LocalPools,
    /// Locks all of these snapshots or none, or extends their locks. Answered by [`ControlReply::Locks`].
    SnapshotLock {
        snapshots: Vec<DiskName>,
        rule: LockRule,
        /// The leader replaces it with its own time.
        at: LockTime,
    },
    /// Takes an undo snapshot of a volume whose contents are about to be replaced. Answered by
    /// [`ControlReply::Snapshot`], or by [`ControlReply::Done`] if the pool keeps nothing or has no room for it.
    SnapshotKeep {
        volume: Name,
        before: super::Replacement,
    },
    /// Lifts a lock in governance mode.
    SnapshotUnlock {
        snapshot: DiskName,
    },
    /// Read: the locked snapshots of one volume, or a page of all. Answered by [`ControlReply::Locks`].
    LockList {
        volume: Option<Name>,
        after: Option<VolumeId>,
    },
    /// Creates a thin volume that reads a source, and the job that copies it. Answered by [`ControlReply::Job`].
    SourceImport(Box<Import>),
    /// Gives an importing volume another address for its source. Answered by [`ControlReply::Job`].
    SourceSet {
        name: Name,
        source: Box<Source>,
        /// Also if the source has other contents, which are then mixed with those that were copied before.
        accept_change: bool,
    },
    /// Read. Answered by [`ControlReply::Importing`].
    SourceList,
    /// What an OSD has to report of all its barriers and merges. The leader collects these, and logs them together.
    Passed(Box<super::PassReport>),
    /// From an OSD whose PGs have no primary.
    CopyOffer(Box<super::CopyOffer>),
    /// Read, from a primary below `min_size`. Refused unless this is still the PG's epoch.
    EpochConfirm {
        pg: PgId,
        epoch: Epoch,
    },
    /// Read: a part of a list. Answered by [`ControlReply::Page`].
    ListPage(Box<super::ListQuery>),
    /// Deletes those of the snapshots that still belong to the schedule and are not in use.
    ScheduledExpire {
        schedule: super::ScheduleId,
        snapshots: Vec<(VolumeId, SnapshotId)>,
    },
    /// Read: a schedule's snapshots of these volumes, or of all. Answered by [`ControlReply::Scheduled`].
    ScheduledList {
        schedule: super::ScheduleId,
        volumes: Option<Vec<VolumeId>>,
    },
    /// Takes or renews a duty that one process should perform; refused with `Exists` while another has it. Only the
    /// leader remembers it, so this avoids duplicate work but does not fence.
    DutyTake {
        duty: Name,
        holder: String,
        seconds: u32,
    },
}

impl ControlRequest {
    /// A request for a replicated pool with the default placement rule.
    pub fn pool_create(name: Name, replicas: u8, min_size: Option<u8>, over_commit: Option<OverCommit>) -> Self {
        ControlRequest::PoolCreate { spec: Box::new(PoolSpec::new(name, replicas, min_size, over_commit)), code: None }
    }

    /// Wraps the request in [`ControlRequest::Encrypt`] if `encrypt` is true.
    #[must_use]
    pub fn encrypted_if(self, encrypt: bool) -> Self {
        if encrypt { ControlRequest::Encrypt(Box::new(self)) } else { self }
    }

    /// Whether a cluster below [`Level::OLDEST`] answers the request: it is one of those that `ashlar upgrade finish` needs.
    pub fn is_served_at_any_level(&self) -> bool {
        use ControlRequest as R;
        matches!(self, R::ServiceStatus | R::MdsList | R::LevelStatus | R::LevelRaise { .. })
    }

    /// One row for each request: how it is handled, the cluster level that it needs, and who may send it.
    pub fn properties(&self) -> RequestProperties {
        use super::handling::Access::{Admin, ByRule, Monitor, Operate, Volumes};
        use super::handling::{leader, logged, read};
        use {ControlRequest as R, EncryptionRequest as E};
        match self {
            R::Attach { policy, .. } if policy.admits_local() => logged(Volumes).since(Level::EIGHT).with_records(),
            R::Attach { .. } => logged(Volumes).with_records(),
            R::AttachmentList { .. } => read(Volumes),
            R::AttachmentSetPolicy { policy, .. } if policy.admits_local() => {
                logged(Volumes).since(Level::EIGHT).repeatable().with_records()
            }
            R::AttachmentSetPolicy { .. } => logged(Volumes).repeatable().with_records(),
            R::AuditList { .. } => read(Operate),
            R::BalancePause { .. } => logged(Admin).repeatable(),
            R::BarrierPassed { .. } => logged(ByRule).repeatable(),
            R::BaseGrant { .. } => read(ByRule),
            R::BinList => read(Volumes),
            R::BinPurge { .. } => logged(Volumes).with_records(),
            R::BinPurgeExpired { .. } => leader(Admin),
            R::BinRestore { .. } => logged(Volumes).with_records(),
            R::BinWipe { .. } => logged(Volumes).with_records(),
            R::CapabilityKeys => read(ByRule),
            R::ChangesGrant { .. } => read(Volumes),
            R::ClientsOf { .. } => leader(Operate).repeatable(),
            R::ClientsReport { .. } => leader(ByRule).repeatable(),
            R::CopyOffer(_) => logged(ByRule).repeatable(),
            R::DaemonForget { .. } => logged(Admin),
            R::DaemonReport(_) => leader(ByRule).repeatable(),
            R::DataTlsSet { .. } => logged(Admin).repeatable(),
            R::DataTlsReset => logged(Admin).since(Level::EIGHT).repeatable(),
            R::Detach { .. } => logged(Volumes).with_records(),
            R::DutyTake { .. } => leader(Monitor).repeatable(),
            R::Encrypt(_) => logged(Volumes).with_records(),
            R::Encryption(request) => match **request {
                E::Erasures => read(Operate),
                E::ForgottenKeyDestroy { .. } => logged(Admin).repeatable(),
                E::ForgottenKeys => read(Monitor),
                E::KeyFileUpdate { .. } => leader(ByRule).repeatable(),
                E::KeysStore { .. } => logged(ByRule).repeatable(),
                E::MasterKeyAdd(_) => logged(Admin),
                E::MasterKeyBackedUp { .. }
                | E::MasterKeyDestroy { .. }
                | E::MasterKeyDestroyed { .. }
                | E::MasterKeyRelocate { .. }
                | E::PoolEncrypt { .. } => logged(Admin).repeatable(),
                E::MasterKeyDestroyIfBackedUp { .. } => logged(Admin).repeatable(),
                E::MasterKeyRotate { .. } => leader(Admin),
                E::Status => read(Monitor),
                E::VolumeKey { .. } => read(ByRule),
            },
            R::EpochConfirm { .. } => read(ByRule),
            R::EventList { .. } => read(Monitor),
            R::GatewayHeartbeat { .. } => leader(ByRule).repeatable(),
            R::GatewayList => leader(Monitor).repeatable(),
            R::GatewayRemove { .. } => logged(Admin).repeatable(),
            R::HealthMute { .. } => logged(Operate).repeatable(),
            R::HealthUnmute { .. } => logged(Operate),
            R::IdleReport(_) => leader(ByRule).repeatable(),
            R::JobCancel { .. } => logged(Volumes).with_records(),
            R::JobDone { .. } => logged(ByRule),
            R::JobGrant { .. } => read(ByRule),
            R::JobList => read(Monitor),
            R::JobProgress { .. } => logged(ByRule).repeatable(),
            R::JobSet { .. } => logged(Volumes).repeatable().with_records(),
            R::JobTake { .. } => leader(ByRule),
            R::KeysRotate => leader(Admin),
            R::LayerVolumes { .. } => read(ByRule),
            R::LayersGrant { .. } => read(Volumes),
            R::LevelRaise { .. } => logged(Admin).repeatable(),
            R::LevelStatus => leader(Monitor).repeatable(),
            R::ListPage(_) => read(Volumes),
            R::LoadStatus { .. } => leader(Monitor).repeatable(),
            R::LockList { .. } => read(Monitor),
            R::MdsAdd { .. } => leader(ByRule).repeatable(),
            R::MdsBackup => read(Admin),
            R::MdsBackupDone { .. } => logged(Admin).repeatable(),
            R::MdsLead { .. } => leader(Admin).repeatable(),
            R::MdsList => leader(ByRule).repeatable(),
            R::MdsRemove { .. } => leader(Admin),
            R::MediaErrorsClear { .. } => logged(Admin),
            R::MergeDone { .. } => logged(ByRule).repeatable(),
            R::MirrorChange(_) => logged(Volumes).with_records(),
            R::MirrorContact { .. } => logged(Volumes).repeatable(),
            R::MirrorList(_) => read(Monitor),
            R::MonitorStatus => leader(Monitor).repeatable(),
            R::MoveAttachment { .. } => logged(Volumes).repeatable().with_records(),
            R::MovePlan { .. } => read(Operate),
            R::OpenAttachment { .. } => logged(ByRule).repeatable(),
            R::OsdAbandon { .. } => logged(Admin),
            R::OsdCreate { .. } => logged(ByRule),
            R::OsdHeartbeat(_) => leader(ByRule).repeatable(),
            R::OsdRegister { .. } => logged(ByRule).repeatable(),
            R::OsdRemove { .. } => logged(ByRule),
            R::OsdReplace { .. } => logged(Admin).repeatable(),
            R::OsdResync { .. } => logged(Admin).repeatable(),
            R::OsdSet { .. } => logged(ByRule).repeatable(),
            R::OsdSetClass { .. } => logged(ByRule).repeatable(),
            R::OsdStart { .. } => leader(ByRule).repeatable(),
            R::OsdStarting { .. } => leader(ByRule).repeatable(),
            R::OsdStopping { .. } => logged(ByRule).repeatable(),
            R::OsdsUnreachable { .. } => leader(ByRule).repeatable(),
            // Soon out of date; the sender repeats what still holds.
            R::ActivityReport(_) | R::OsdReport(_) | R::PathReport(_) => leader(ByRule),
            R::ActivityStatus => leader(Monitor).repeatable(),
            R::OverwriteBegin { .. } => logged(Volumes).repeatable(),
            R::Passed(_) => logged(ByRule).repeatable(),
            R::PeersFailing { .. } => leader(ByRule),
            R::PerfStatus => leader(Monitor).repeatable(),
            R::PgChange { .. } => logged(ByRule).repeatable(),
            R::PoolCreate { code: Some(_), .. } => leader(Admin),
            R::PoolCreate { spec, .. } if spec.has_rule() => leader(Admin),
            R::PoolCreate { .. } => logged(Admin).with_records(),
            R::SpaceUseOfAll => leader(Operate).repeatable(),
            R::SettingSet { .. } => logged(Admin).repeatable(),
            R::SettingList => leader(Monitor).repeatable(),
            R::MaintenanceEnter { .. } => logged(Operate).repeatable(),
            R::MaintenanceExit { .. } => logged(Operate).repeatable(),
            R::PoolDelete { .. } => logged(Admin).with_records(),
            R::LocalPools => read(Volumes),
            R::PoolSetLocal { .. } => logged(Admin).repeatable(),
            R::PoolKeepDeleted { .. } => logged(Admin).repeatable().with_records(),
            R::PoolList => read(ByRule),
            R::PoolPlan { .. } => read(Operate),
            R::PoolRename { .. } => logged(Admin).with_records(),
            R::PoolSet { .. } => logged(Admin).repeatable().with_records(),
            R::PoolSetCopies { .. } => logged(Admin).repeatable().with_records(),
            R::PoolSetPgs { .. } => logged(Admin).repeatable(),
            R::PoolSetScope { .. } => logged(Admin).repeatable(),
            R::RecordsChange(change) => {
                logged(ByRule).since(change.command.as_ref().map_or(Level::OLDEST, |inner| inner.properties().level))
            }
            R::RecordsOf { .. } => read(ByRule),
            R::RecordsSince { .. } => read(ByRule),
            R::RecoveryStatus => read(Monitor),
            R::RegisterGateway { .. } => logged(ByRule).repeatable(),
            R::ScheduledCreate { .. } => logged(Volumes).with_records(),
            R::ScheduledCreateEach { .. } => logged(Volumes).repeatable().with_records(),
            R::ScheduledExpire { .. } => logged(Volumes).repeatable().with_records(),
            R::ScheduledList { .. } => read(Volumes),
            R::ScrubCancel { .. } => logged(Admin).repeatable().with_records(),
            R::ScrubCursor { .. } => read(ByRule),
            R::ScrubDone { .. } => logged(ByRule).repeatable(),
            R::ScrubProgress { .. } => logged(ByRule).repeatable(),
            // A repetition replaces the first request.
            R::ScrubStart { .. } => logged(ByRule).repeatable().with_records(),
            R::ServiceStatus => leader(ByRule).repeatable(),
            R::SessionGrant { .. } => read(ByRule),
            R::ShrinkEnd { .. } => logged(ByRule),
            // A repetition finds the running job.
            R::ShrinkStart { .. } => logged(Volumes).repeatable().with_records(),
            R::SiteChange(_) => logged(Admin).repeatable(),
            R::SnapshotCreate { .. } => logged(Volumes).with_records(),
            R::SnapshotDelete { .. } => logged(Volumes).with_records(),
            R::SnapshotGrant { .. } => read(Volumes),
            R::SnapshotGroupCreate { .. } => logged(Volumes).with_records(),
            R::SnapshotGroupDelete { .. } => logged(Volumes).with_records(),
            R::SnapshotGroupList => read(Volumes),
            R::SnapshotGroupShow { .. } => read(Volumes),
            R::SnapshotKeep { .. } => logged(Volumes).since(Level::EIGHT).with_records(),
            R::SnapshotList { .. } => read(Volumes),
            R::SnapshotLock { .. } => logged(Volumes).repeatable().with_records(),
            R::SnapshotRename { .. } => logged(Volumes).with_records(),
            R::SnapshotShow { .. } => read(ByRule),
            R::SnapshotUnlock { .. } => logged(Operate).repeatable(),
            // Gateways connect to whatever address these name.
            R::SourceImport(_) => logged(Admin),
            R::SourceSet { .. } => logged(Admin).repeatable(),
            R::SourceList => read(Monitor),
            R::SpaceUse { .. } => leader(ByRule).repeatable(),
            R::StarvationReport { .. } => leader(ByRule).repeatable(),
            R::Summary => leader(Monitor).repeatable(),
            R::ViewSince { .. } => read(ByRule),
            R::VolumeClone { .. } => logged(Volumes).with_records(),
            R::VolumeCreate { .. } => logged(Volumes).with_records(),
            R::VolumeDelete { .. } => logged(Volumes).with_records(),
            R::VolumeDeleteUnused { .. } => logged(Volumes).with_records(),
            R::VolumeExtend { .. } => logged(ByRule).repeatable().with_records(),
            R::VolumeFlatten { .. } => logged(Volumes).repeatable().with_records(),
            R::VolumeList => read(Volumes),
            R::VolumeMigrate { .. } => logged(Volumes).repeatable().with_records(),
            R::VolumeRename { .. } => logged(Volumes).with_records(),
            R::VolumeRevert { .. } => logged(Volumes).with_records(),
            R::VolumeSet { .. } => logged(Volumes).repeatable().with_records(),
            R::VolumeSetMode { .. } => logged(Volumes).repeatable().with_records(),
            R::VolumeSetQos { .. } => logged(Volumes).repeatable().with_records(),
            R::VolumeSetWipeFreed { .. } => logged(Volumes).repeatable().with_records(),
            R::VolumeShow { .. } => read(ByRule),
            R::VolumeShrink { .. } => logged(Volumes).repeatable(),
            R::VolumeToBin { .. } => logged(Volumes).with_records(),
            R::VolumeUpdate { .. } => logged(Volumes).repeatable().with_records(),
            R::VolumeWipe { .. } => logged(Volumes).with_records(),
            R::WipeDone { .. } => logged(ByRule).repeatable(),
            R::WipeForget { .. } => logged(Admin).with_records(),
            R::WipeList => read(Monitor),
        }
    }
}
