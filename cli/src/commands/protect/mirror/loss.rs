//! Says what a failover would lose, before anything changes.

use crate::commands::protect::mirrored;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::note;
use ashlar_protect::mirror::Loss as Estimate;
use ashlar_types::mirror::{Mirror, MirrorId, MirrorQuery, PointId};
use ashlar_types::{format_bytes, rounded_duration};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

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
    for mirror in mirrors {
        let Mirror { name, peer, .. } = mirror;
        let estimate = Estimate::estimate(control.client(), mirror, list.link(peer), wanted, deadline).await;
        let Some(Estimate { since, seconds, bytes }) = estimate else { continue };
        let loss = Loss { since, seconds, bytes };
        let amount = match bytes {
            Some(bytes) => format!("{peer} is up, and counts {} so far", format_bytes(bytes)),
            None => "the amount is unknown".to_owned(),
        };
        let (time, age) = (utc(loss.since), rounded_duration(loss.seconds));
        note(&format!("mirror {name}: a failover loses any writes made on {peer} after {time} ({age} ago); {amount}"));
        losses.insert(mirror.id, loss);
    }
    Ok(losses)
}
