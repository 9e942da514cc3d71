//! The space of hosts, and reservations.

use super::{ProtoError, pg_required, pg_to_proto};
use crate::proto;
use ashlar_types::control::HostSpace;
use ashlar_types::view::Reservations;
use ashlar_types::{LayerId, PgId, VolumeId};

impl From<HostSpace> for proto::HostSpace {
    fn from(HostSpace { total, available, is_full }: HostSpace) -> Self {
        proto::HostSpace { total, available, is_full }
    }
}

impl From<proto::HostSpace> for HostSpace {
    fn from(proto::HostSpace { total, available, is_full }: proto::HostSpace) -> Self {
        HostSpace { total, available, is_full }
    }
}

impl From<Reservations> for proto::Reservations {
    fn from(reserved: Reservations) -> Self {
        use proto::reservations::{Pg, Volume};
        let pg = |(pg, chunks): (PgId, u64)| Pg { pg: Some(pg_to_proto(pg)), chunks };
        let volume = |(volume, layer): (VolumeId, LayerId)| Volume { volume: volume.0, layer: layer.0 };
        proto::Reservations {
            pgs: reserved.chunks.into_iter().map(pg).collect(),
            volumes: reserved.volumes.into_iter().map(volume).collect(),
        }
    }
}

impl TryFrom<proto::Reservations> for Reservations {
    type Error = ProtoError;
    fn try_from(reserved: proto::Reservations) -> Result<Self, ProtoError> {
        let pg = |of: proto::reservations::Pg| Ok((pg_required("Reservations.pgs", of.pg)?, of.chunks));
        Ok(Reservations {
            chunks: reserved.pgs.into_iter().map(pg).collect::<Result<_, ProtoError>>()?,
            volumes: reserved.volumes.into_iter().map(|of| (VolumeId(of.volume), LayerId(of.layer))).collect(),
        })
    }
}
