//! Estimates what a failover would lose, and says so before anything changes.

use super::status::span;
use crate::commands::mirrored;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::note;
use ashlar_mirror::{now_ms, unsent_bytes};
use ashlar_mirror_core::procedure::is_lossless;
use ashlar_ops::point::point_of;
use ashlar_types::format_bytes;
use ashlar_types::mirror::{Mirror, MirrorId, MirrorQuery, PointId};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// For all mirrors together, because a half-dead peer must not delay the recovery.
const ASKING_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize)]
pub struct Loss {
    /// The peer's writes after this time, in seconds since 1970, may be missing.
    since: u64,
    seconds: u64,
    /// `None` if the peer did not tell.
    bytes: Option<u64>,
}

pub async fn announce(
    control: &Control,
    mirrors: &[&Mirror],
    wanted: Option<PointId>,
) -> Result<BTreeMap<MirrorId, Loss>, CliError> {
    let list = mirrored::list(control, MirrorQuery::default()).await?;
    let deadline = Instant::now() + ASKING_TIME;
    let mut losses = BTreeMap::new();
    for mirror in mirrors.iter().filter(|mirror| !is_lossless(mirror, wanted)) {
        let Mirror { name, peer, .. } = mirror;
        let Ok(point) = point_of(mirror, wanted) else { continue };
        let since = mirror.current_at.filter(|_| mirror.newest() == Some(point)).unwrap_or(point.taken_at);
        let mut bytes = None;
        if list.link(peer).is_none_or(|link| link.trouble.is_none()) && Instant::now() < deadline {
            let mut promoted = Mirror::clone(mirror);
            while promoted.points.pop_if(|later| later.id != point.id).is_some() {}
            bytes = timeout_at(deadline, unsent_bytes(control.client(), &promoted)).await.ok().and_then(Result::ok);
        }
        let loss = Loss { since: since / 1000, seconds: now_ms().saturating_sub(since).div_ceil(1000), bytes };
        let amount = match bytes {
            Some(bytes) => format!("{peer} is up, and counts {} so far", format_bytes(bytes)),
            None => "the amount is unknown".to_owned(),
        };
        let (time, age) = (utc(loss.since), span(loss.seconds));
        note(&format!("mirror {name}: a failover loses any writes made on {peer} after {time} ({age} ago); {amount}"));
        losses.insert(mirror.id, loss);
    }
    Ok(losses)
}
