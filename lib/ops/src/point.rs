//! Keeps a mirror from deleting a point while it is read.

use crate::PointError;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorId, MirrorList, MirrorQuery, Point, PointId};
use ashlar_wire_control::{ControlClientError, MetadataService, if_found};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Long enough to attach or clone a point, after which its data stays without a hold.
const BRIEF_HOLD: Duration = Duration::from_secs(30);
const CREATION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

/// Milliseconds since 1970.
pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Finds the given point, or else the newest.
pub fn point_of(mirror: &Mirror, wanted: Option<PointId>) -> Result<&Point, String> {
    let name = &mirror.name;
    match wanted {
        Some(id) => mirror.point(id).ok_or_else(|| format!("it has no point {id}; see `ashlar mirror status {name}`")),
        None => mirror.newest().ok_or_else(|| mirror.why_no_point()),
    }
}

/// Holds a point for at least `term`. All readers share one hold, so it is never released, and a longer one is kept.
/// The error is `NotFound` if the point or the mirror is gone.
pub async fn hold(
    service: &dyn MetadataService,
    id: MirrorId,
    point: PointId,
    term: Duration,
) -> Result<(), ControlClientError> {
    let gone = || ControlError::NotFound { what: "mirror".to_owned(), name: id.to_string() };
    let mirror = show(service, id).await?.mirrors.pop().ok_or_else(gone)?;
    let now = now_ms();
    let until = end_of_hold(&mirror.holds, point, now + term.as_millis() as u64);
    service.request(mirror.change(now, MirrorAction::Hold { point, until }).into()).await.map(drop)
}

fn end_of_hold(holds: &[(PointId, u64)], point: PointId, wanted: u64) -> u64 {
    holds.iter().filter(|(held, _)| *held == point).map(|(_, until)| *until).fold(wanted, u64::max)
}

/// Waits until the given point, or else the newest, can be attached or cloned, and holds it briefly.
pub async fn prepare(
    service: &dyn MetadataService,
    mirror: &Mirror,
    wanted: Option<PointId>,
) -> Result<Point, PointError> {
    let refuse = |why: &str| PointError::Refused(format!("cannot read mirror {}: {why}", mirror.name));
    let started = Instant::now();
    while started.elapsed() < CREATION_TIMEOUT {
        let found = show(service, mirror.id).await?;
        let mirror = found.mirrors.first().ok_or_else(|| refuse("it has been disabled"))?;
        let point = point_of(mirror, wanted).map_err(|why| refuse(&why))?;
        let is_created = found.creating.is_empty() || mirror.newest() != Some(point);
        // A newer point may have just replaced it.
        if is_created && if_found(hold(service, mirror.id, point.id, BRIEF_HOLD).await)?.is_some() {
            return Ok(point.clone());
        }
        tokio::time::sleep(POLL).await;
    }
    Err(refuse("its newest point is still being created; see `ashlar status`"))
}

async fn show(service: &dyn MetadataService, id: MirrorId) -> Result<MirrorList, ControlClientError> {
    service.call(ControlRequest::MirrorList(Box::new(MirrorQuery { id: Some(id), ..MirrorQuery::default() }))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_is_extended_but_not_shortened() {
        let holds = [(PointId(1), 120), (PointId(2), 30)];
        assert_eq!([1, 2, 3].map(|id| end_of_hold(&holds, PointId(id), 60)), [120, 60, 60]);
    }
}
