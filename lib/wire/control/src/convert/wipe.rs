//! `ashlar_types::wipe`, as part of a view.

use super::view::{ranges_from_proto, ranges_to_proto};
use crate::proto;
use ashlar_types::wipe::{FreedWipes, Wipe};
use ashlar_types::{LayerId, OsdId, PoolId, VolumeId, WipeId};

impl From<Wipe> for proto::Wipe {
    fn from(w: Wipe) -> Self {
        let osds = w.osds.into_iter().map(|osd| osd.0).collect();
        proto::Wipe { id: w.id.0, volume: w.volume.0, pool: w.pool.0, osds }
    }
}

impl From<proto::Wipe> for Wipe {
    fn from(w: proto::Wipe) -> Self {
        let osds = w.osds.into_iter().map(OsdId).collect();
        Wipe { id: WipeId(w.id), volume: VolumeId(w.volume), pool: PoolId(w.pool), osds }
    }
}

impl From<FreedWipes> for proto::FreedWipes {
    fn from(wipes: FreedWipes) -> Self {
        let FreedWipes { layers, known_below, sweep } = wipes;
        proto::FreedWipes { layers: ranges_to_proto(&layers), known_below: known_below.0, sweep }
    }
}

impl From<proto::FreedWipes> for FreedWipes {
    fn from(wipes: proto::FreedWipes) -> Self {
        let proto::FreedWipes { layers, known_below, sweep } = wipes;
        FreedWipes { layers: ranges_from_proto(layers), known_below: LayerId(known_below), sweep }
    }
}
