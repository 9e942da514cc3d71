//! Converts the log entries of the positional versions to commands.

use super::command_v12::{CommandV12 as C, RequestV12 as V};
use crate::state::Command;
use ashlar_types::control::ControlRequest as R;
use ashlar_types::records::RecordsChange;

/// Defines the conversion, from the arms for variants that differ and one list of the variants that are alike.
macro_rules! conversion {
    ($old:ident, $new:ident, read { $($read:tt)* } alike { $($name:ident $fields:tt,)* }) => {
        impl From<$old> for $new {
            fn from(old: $old) -> $new {
                match old {
                    $($read)*
                    $($old::$name $fields => $new::$name $fields,)*
                }
            }
        }
    };
}

conversion! {
    C, Command,
    read {
        C::Request(request) => Command::Request(request.into()),
        C::Audited { at, by, what, command } => Command::Audited { at, by, what, command: Box::new((*command).into()) },
        C::PoolPlaced { spec, members } => Command::PoolPlaced { spec, code: None, members },
        C::CodedPoolPlaced { spec, code, members } => Command::PoolPlaced { spec, code: Some(code), members },
    }
    alike {
        OsdDown { osd, boot },
        OsdUp { osd, boot },
        Rebalance { pgs },
        ReserveJudged(value),
        JobTake { job, replaces, gateway, boot },
        BinExpire { volumes, now },
        PgsMove { moves },
        OsdSilent { osd, boot },
        KeysRotate(value),
        FaultsReported { faults },
        FaultsOver { faults },
        MoveJobsDone { jobs },
        PoolGrow { pool, pgs },
    }
}

conversion! {
    V, R,
    read {
        V::PoolCreate { name, replicas, min_size, over_commit } => {
            R::pool_create(name, replicas, min_size, over_commit)
        }
        V::PoolCreateWithRule(spec) => R::PoolCreate { spec, code: None },
        V::PoolCreateCoded { spec, code } => R::PoolCreate { spec, code: Some(code) },
        V::VolumeCreate { name, size, pool, provision } => {
            R::VolumeCreate { name, size, pool, provision, wipe_freed: false }
        }
        V::VolumeCreateWiping { name, size, pool, provision } => {
            R::VolumeCreate { name, size, pool, provision, wipe_freed: true }
        }
        V::Attach { name, gateway, mode, read_only } => {
            R::Attach { name, gateway, mode, read_only, policy: Box::default() }
        }
        V::AttachWithPolicy { name, gateway, mode, read_only, policy } => {
            R::Attach { name, gateway, mode, read_only, policy }
        }
        V::RecordsChange { conditions, command, put, delete } => {
            let command = command.map(|request| (*request).into());
            R::RecordsChange(Box::new(RecordsChange { conditions, command, put, delete }))
        }
    }
    alike {
        PoolList {},
        VolumeList {},
        VolumeShow { name },
        VolumeDelete { name, with_snapshots },
        VolumeExtend { name, size },
        SnapshotCreate { volume, name, taken_at, thin },
        SnapshotList { volume },
        SnapshotShow { volume, name },
        VolumeRevert { volume, snapshot, force },
        VolumeClone { source, names, pool },
        Detach { name, gateway },
        OpenAttachment { name, gateway, boot },
        AttachmentList { gateway },
        RegisterGateway { gateway, boot, nbd_address, nbd_socket },
        OsdCreate { host },
        OsdRegister { osd, boot, address, host, capacity },
        OsdHeartbeat(value),
        OsdStopping { osd, boot },
        PgChange { pg, epoch, from, change },
        BarrierPassed { barrier, pgs },
        ViewSince { revision },
        ServiceStatus {},
        ScrubStart { target, deep },
        ScrubCancel { target },
        ScrubDone { pg, epoch, from, report },
        PerfStatus {},
        BaseGrant { volume, layer },
        SessionGrant { name, session },
        SnapshotDelete { volume, name },
        MergeDone { merge, pgs },
        VolumeSet { name, provision },
        VolumeShrink { name, size, gateway },
        PoolSet { name, over_commit },
        SpaceUse { volume },
        SnapshotGroupCreate { name, volumes, taken_at },
        SnapshotGroupList {},
        SnapshotGroupShow { name },
        SnapshotGroupDelete { name },
        VolumeFlatten { name, rate },
        JobList {},
        JobSet { job, rate, paused },
        JobCancel { job },
        JobTake { gateway, boot, shrinks_only },
        JobGrant { job, session },
        JobProgress { job, session, position, filled, trouble },
        JobDone { job, session },
        PoolKeepDeleted { name, retention },
        VolumeToBin { name, with_snapshots, retention, at },
        BinList {},
        BinRestore { volume, name },
        BinPurge { volume },
        VolumeWipe { name, with_snapshots, at },
        BinWipe { volume, at },
        WipeList {},
        WipeDone { osd, wipes, report },
        WipeForget { wipe, give_up },
        VolumeSetMode { names, mode },
        BinPurgeExpired { volume, secure },
        ShrinkStart { name, size, force },
        ShrinkEnd { job, session, disk, refusal },
        RecordsSince { revision, whole_at },
        VolumeSetWipeFreed { names, on },
        RecordsOf { prefix, after },
        MoveAttachment { name, from, to },
        OsdSet { osd, change },
        OsdRemove { osd },
        PoolSetCopies { name, replicas, min_size, failure_domain },
        BalancePause { paused },
        MovePlan { suppose },
        MdsList {},
        MdsAdd { node, address },
        MdsRemove { node },
        MdsLead { node },
        LevelStatus {},
        LevelRaise { level, force },
        AuditList { after },
        MdsBackup {},
        GatewayHeartbeat { gateway, host, level },
        GatewayList {},
        PoolSetScope { name, scope },
        OsdSetClass { osd, class },
        CapabilityKeys {},
        KeysRotate {},
        LayersGrant { volume, snapshot },
        DataTlsSet { on },
        OsdsUnreachable { osds, revision },
        PeersFailing { from, slow, unreachable },
        RecoveryStatus {},
        OsdReplace { osd, with },
        OsdAbandon { osd, accept_data_loss },
        PoolSetPgs { name, pgs },
        LayerVolumes { layers },
        AttachmentSetPolicy { name, attachment, policy },
        VolumeSetQos { names, qos },
        ClientsReport { gateway, report },
        ClientsOf { gateway },
        VolumeMigrate { name, pool, provision, rate },
    }
}
