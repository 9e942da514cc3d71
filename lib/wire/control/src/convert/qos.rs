//! The shares of `ashlar_types::qos`, as part of a view.

use crate::proto;
use ashlar_types::qos::{Share, Shares};
use ashlar_types::{PoolId, VolumeId};

impl From<Share> for proto::Share {
    fn from(Share { weight, reserved_iops }: Share) -> Self {
        proto::Share { weight, reserved_iops }
    }
}

impl From<proto::Share> for Share {
    fn from(proto::Share { weight, reserved_iops }: proto::Share) -> Self {
        Share { weight, reserved_iops }
    }
}

pub(super) fn shares_to_proto(shares: Shares) -> proto::Shares {
    let entry = |(volume, (pool, share)): (VolumeId, (PoolId, Share))| proto::shares::Volume {
        volume: volume.0,
        pool: pool.0,
        share: Some(share.into()),
    };
    proto::Shares { volumes: shares.into_iter().map(entry).collect() }
}

pub(super) fn shares_from_proto(shares: proto::Shares) -> Shares {
    shares
        .volumes
        .into_iter()
        .map(|v| (VolumeId(v.volume), (PoolId(v.pool), v.share.unwrap_or_default().into())))
        .collect()
}
