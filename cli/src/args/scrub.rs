//! Arguments of `ashlar scrub`.

use super::{name, pg};
use ashlar_types::scrub::ScrubTarget;
use ashlar_types::{Name, OsdId, PgId};
use clap::Args;

#[derive(Debug, Args)]
pub struct ScrubArgs {
    /// Also read every block and verify its checksum
    #[arg(long)]
    pub deep: bool,
    /// Pool to scrub [default: all]
    #[arg(long, value_parser = name, conflicts_with_all = ["pg", "osd"])]
    pub pool: Option<Name>,
    /// Placement group to scrub, such as pg.1.0
    #[arg(long, value_parser = pg, conflicts_with = "osd")]
    pub pg: Option<PgId>,
    /// OSD whose placement groups are scrubbed
    #[arg(long, value_name = "ID", value_parser = super::osd::osd)]
    pub osd: Option<OsdId>,
    /// Wait for the result, and exit with 1 if inconsistencies remain
    #[arg(long)]
    pub wait: bool,
    /// Cancel unfinished scrubs
    #[arg(long, conflicts_with_all = ["deep", "wait"])]
    pub cancel: bool,
}

impl ScrubArgs {
    pub fn target(&self) -> ScrubTarget {
        match (&self.pool, self.pg, self.osd) {
            (Some(pool), ..) => ScrubTarget::Pool(pool.clone()),
            (None, Some(pg), _) => ScrubTarget::Pgs(vec![pg]),
            (None, None, Some(osd)) => ScrubTarget::Osd(osd),
            (None, None, None) => ScrubTarget::All,
        }
    }
}
