//! An OSD's heartbeat.

use super::perf::{stages_from_proto, stages_to_proto};
use super::{pg_from_proto, pg_to_proto};
use crate::proto;
use ashlar_types::control::{OsdHeartbeat, OsdUsage};
use ashlar_types::history::{DiskMark, Position};
use ashlar_types::{BootId, LayerId, Level, OsdId, PgId, Revision};

impl From<OsdHeartbeat> for proto::OsdHeartbeat {
    fn from(h: OsdHeartbeat) -> Self {
        let suspect = |(osd, boot): (OsdId, BootId)| proto::osd_heartbeat::Suspect { osd: osd.0, boot: boot.0 };
        let layer = |(layer, blocks): (LayerId, u64)| proto::osd_heartbeat::Layer { layer: layer.0, blocks };
        proto::OsdHeartbeat {
            level: Level::NEWEST.0,
            osd: h.osd.0,
            boot: h.boot.0,
            suspects: h.suspects.into_iter().map(suspect).collect(),
            usage: Some((*h.usage).into()),
            view: h.view.0,
            layers: h.layers.into_iter().map(layer).collect(),
            perf: stages_to_proto(h.perf),
            takes_probes: true,
        }
    }
}

impl From<proto::OsdHeartbeat> for OsdHeartbeat {
    fn from(h: proto::OsdHeartbeat) -> Self {
        OsdHeartbeat {
            osd: OsdId(h.osd),
            boot: BootId(h.boot),
            suspects: h.suspects.into_iter().map(|s| (OsdId(s.osd), BootId(s.boot))).collect(),
            usage: Box::new(h.usage.unwrap_or_default().into()),
            view: Revision(h.view),
            layers: h.layers.into_iter().map(|of| (LayerId(of.layer), of.blocks)).collect(),
            perf: stages_from_proto(h.perf),
        }
    }
}

impl From<OsdUsage> for proto::OsdUsage {
    fn from(usage: OsdUsage) -> Self {
        proto::OsdUsage {
            total: usage.total,
            used: usage.used,
            repaired_blocks: usage.repaired_blocks,
            lost_blocks: usage.lost_blocks,
            free: usage.free,
            unfilled: usage.unfilled,
            fixed: usage.fixed,
            index: usage.index,
            data: usage.data,
            wipe_left: usage.wipe_left,
            unwiped: usage.unwiped,
            wipe_unverified: usage.wipe_unverified,
            overlay: usage.overlay,
            overlay_max: usage.overlay_max,
            overlay_full_pgs: usage.overlay_full_pgs,
            recoded_rows: usage.recoded_rows,
            host: usage.host.map(Into::into),
            mark: Some(usage.mark.into()),
            blocked: usage.blocked.map(copy_to_proto),
            dropped: usage.dropped.into(),
        }
    }
}

impl From<proto::OsdUsage> for OsdUsage {
    fn from(usage: proto::OsdUsage) -> Self {
        OsdUsage {
            total: usage.total,
            used: usage.used,
            repaired_blocks: usage.repaired_blocks,
            lost_blocks: usage.lost_blocks,
            free: usage.free,
            unfilled: usage.unfilled,
            fixed: usage.fixed,
            index: usage.index,
            data: usage.data,
            wipe_left: usage.wipe_left,
            unwiped: usage.unwiped,
            wipe_unverified: usage.wipe_unverified,
            overlay: usage.overlay,
            overlay_max: usage.overlay_max,
            overlay_full_pgs: usage.overlay_full_pgs,
            recoded_rows: usage.recoded_rows,
            host: usage.host.map(Into::into),
            mark: usage.mark.unwrap_or_default().into(),
            blocked: usage.blocked.map(copy_from_proto),
            dropped: usage.dropped.into(),
        }
    }
}

impl From<DiskMark> for proto::DiskMark {
    fn from(DiskMark { seen, batch }: DiskMark) -> Self {
        proto::DiskMark { revision: seen.revision.0, era: seen.era, batch }
    }
}

impl From<proto::DiskMark> for DiskMark {
    fn from(proto::DiskMark { revision, era, batch }: proto::DiskMark) -> Self {
        DiskMark::new(Position { revision: Revision(revision), era }, batch)
    }
}

pub(crate) fn copy_to_proto((pg, osd): (PgId, OsdId)) -> proto::OlderCopy {
    proto::OlderCopy { osd: osd.0, pg: Some(pg_to_proto(pg)) }
}

pub(crate) fn copy_from_proto(copy: proto::OlderCopy) -> (PgId, OsdId) {
    (pg_from_proto(copy.pg.unwrap_or_default()), OsdId(copy.osd))
}
