//! Requests about mirrors to this cluster's metadata service.

use crate::MirrorError;
use ashlar_types::control::ControlRequest;
use ashlar_types::mirror::{Mirror, MirrorChange, MirrorList, MirrorQuery};
use ashlar_wire_control::ControlClient;

pub use ashlar_ops::point::now_ms;

pub async fn list(control: &ControlClient, query: MirrorQuery) -> Result<MirrorList, MirrorError> {
    Ok(control.call(ControlRequest::MirrorList(Box::new(query))).await?)
}

/// Returns the changed mirror, or `None` if the change has removed it.
pub async fn change(control: &ControlClient, change: MirrorChange) -> Result<Option<Mirror>, MirrorError> {
    Ok(control.call::<MirrorList>(change.into()).await?.mirrors.pop())
}

/// An id for a mirror or a point. It is never 0.
pub fn random_id() -> u64 {
    // Each half of a UUID has a few fixed bits, at different positions.
    let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
    (high ^ low).max(1)
}
