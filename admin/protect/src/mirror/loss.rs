//! Estimates what a failover would lose.

use ashlar_mirror::{now_ms, unsent_bytes};
use ashlar_mirror_core::procedure::is_lossless;
use ashlar_ops::point::point_of;
use ashlar_types::mirror::{Link, Mirror, PointId};
use ashlar_wire_control::ControlClient;
use tokio::time::{Instant, timeout_at};

#[derive(Clone, Copy, Debug)]
pub struct Loss {
    /// The peer's writes after this time, in seconds since 1970, may be missing.
    pub since: u64,
    pub seconds: u64,
    /// `None` if the peer did not answer.
    pub bytes: Option<u64>,
}

impl Loss {
    /// Returns `None` if nothing would be lost, or if the point does not exist. The peer has until `deadline` to answer.
    pub async fn estimate(
        control: &ControlClient,
        mirror: &Mirror,
        link: Option<&Link>,
        wanted: Option<PointId>,
        deadline: Instant,
    ) -> Option<Loss> {
        let point = point_of(mirror, wanted).ok().filter(|_| !is_lossless(mirror, wanted))?;
        let since = mirror.current_at.filter(|_| mirror.newest() == Some(point)).unwrap_or(point.taken_at);
        let mut bytes = None;
        if link.is_none_or(|link| link.trouble.is_none()) && Instant::now() < deadline {
            let mut promoted = mirror.clone();
            while promoted.points.pop_if(|later| later.id != point.id).is_some() {}
            bytes = timeout_at(deadline, unsent_bytes(control, &promoted)).await.ok().and_then(Result::ok);
        }
        Some(Loss { since: since / 1000, seconds: now_ms().saturating_sub(since).div_ceil(1000), bytes })
    }
}
