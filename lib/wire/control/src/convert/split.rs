//! `ashlar_types::split`.

use super::{ProtoError, pg_required, pg_to_proto};
use crate::proto;
use ashlar_types::split::PgTarget;
use ashlar_types::{Epoch, PgId, PoolId};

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
