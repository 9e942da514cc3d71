//! `ashlar_types::scrub`.

use super::{ProtoError, name, pg_from_proto, pg_to_proto, required};
use crate::proto;
use crate::proto::scrub_target::Target;
use ashlar_types::OsdId;
use ashlar_types::scrub::ScrubTarget;

impl From<ScrubTarget> for proto::ScrubTarget {
    fn from(target: ScrubTarget) -> Self {
        let target = match target {
            ScrubTarget::All => Target::All(proto::Nothing {}),
            ScrubTarget::Pool(pool) => Target::Pool(pool.into()),
            ScrubTarget::Osd(osd) => Target::Osd(osd.0),
            ScrubTarget::Pgs(pgs) => Target::Pgs(proto::PgList { pgs: pgs.into_iter().map(pg_to_proto).collect() }),
        };
        proto::ScrubTarget { target: Some(target) }
    }
}

impl TryFrom<proto::ScrubTarget> for ScrubTarget {
    type Error = ProtoError;
    fn try_from(target: proto::ScrubTarget) -> Result<Self, ProtoError> {
        Ok(match required("ScrubTarget.target", target.target)? {
            Target::All(_) => ScrubTarget::All,
            Target::Pool(pool) => ScrubTarget::Pool(name("ScrubTarget.pool", &pool)?),
            Target::Osd(osd) => ScrubTarget::Osd(OsdId(osd)),
            Target::Pgs(list) => ScrubTarget::Pgs(list.pgs.into_iter().map(pg_from_proto).collect()),
        })
    }
}
