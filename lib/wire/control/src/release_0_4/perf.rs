//! `ashlar_types::perf`.

use crate::convert::perf::{stages_from_proto, stages_to_proto};
use crate::proto;
use ashlar_types::perf::OsdPerf;
use ashlar_types::{BootId, OsdId};

impl From<OsdPerf> for proto::OsdPerf {
    fn from(of: OsdPerf) -> Self {
        proto::OsdPerf { osd: of.osd.0, boot: of.boot.0, stages: stages_to_proto(of.stages) }
    }
}

impl From<proto::OsdPerf> for OsdPerf {
    fn from(of: proto::OsdPerf) -> Self {
        OsdPerf { osd: OsdId(of.osd), boot: BootId(of.boot), stages: stages_from_proto(of.stages) }
    }
}
