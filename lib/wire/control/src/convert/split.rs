//! `ashlar_types::split`, and the volumes of layers.

use super::{ProtoError, pg_required, pg_to_proto};
use crate::proto;
use ashlar_types::split::PgTarget;
use ashlar_types::{Epoch, LayerId, PgId, PoolId, VolumeId};

pub(super) fn split_to_proto((child, epoch): (PgId, Epoch)) -> proto::Split {
    proto::Split { child: Some(pg_to_proto(child)), epoch: epoch.0 }
}

pub(super) fn split_from_proto(split: proto::Split) -> Result<(PgId, Epoch), ProtoError> {
    Ok((pg_required("Split.child", split.child)?, Epoch(split.epoch)))
}

pub(super) fn target_to_proto((pool, PgTarget { count, is_fixed }): (PoolId, PgTarget)) -> proto::PgTarget {
    proto::PgTarget { pool: pool.0, count, is_fixed }
}

pub(super) fn target_from_proto(proto::PgTarget { pool, count, is_fixed }: proto::PgTarget) -> (PoolId, PgTarget) {
    (PoolId(pool), PgTarget { count, is_fixed })
}

pub(super) fn volumes_to_proto(layers: Vec<(LayerId, Option<VolumeId>)>) -> proto::LayerVolumes {
    let layers = layers.into_iter().map(|(l, v)| proto::layer_volumes::Layer { layer: l.0, volume: v.map(|v| v.0) });
    proto::LayerVolumes { layers: layers.collect() }
}

pub(super) fn volumes_from_proto(reply: proto::LayerVolumes) -> Vec<(LayerId, Option<VolumeId>)> {
    reply.layers.into_iter().map(|l| (LayerId(l.layer), l.volume.map(VolumeId))).collect()
}
