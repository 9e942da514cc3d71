//! Volumes that a job of the cluster fills, whoever uses them meanwhile: with what they still read from others, then with the zeroes that their type wants.

use super::clone::show;
use crate::core::{State, Volume, volume, volume_type};
use crate::service::tasks::{Held, StepError};
use ashlar_types::Name;
use ashlar_types::control::{ControlRequest, Provision, VolumeState};
use std::sync::Arc;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(20);
/// A job may take hours.
const POLL_MAX: Duration = Duration::from_secs(5);

/// Until nothing is left to do, or the volume is deleted.
pub(super) async fn fill(held: &Held, id: &str, name: &Name) -> Result<(), StepError> {
    let (mut pause, mut is_refused) = (POLL, false);
    // Asked again a job that runs is only answered; one that somebody has given up begins anew.
    while let Some(command) = next(held, id, name).await? {
        let begun = held.command(&command).await?;
        // Once is no matter: the job before may just be ending.
        if let (Err(error), true) = (&begun, is_refused) {
            tracing::warn!(volume = id, %error, "cannot flatten or zero-fill a volume");
        }
        is_refused = begun.is_err();
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(POLL_MAX);
    }
    held.end(|draft| {
        if let Some(volume) = find(draft.state(), id, name) {
            volume::arrive(draft, volume);
        }
    })
    .await
}

/// It may have moved on, and be another one in the cluster.
fn find<'a>(state: &'a State, id: &str, name: &Name) -> Option<&'a Arc<Volume>> {
    state.get::<Volume>(id).filter(|volume| volume.cluster_name == *name)
}

async fn next(held: &Held, id: &str, name: &Name) -> Result<Option<ControlRequest>, StepError> {
    // The name of a deleted volume may belong to another one by now.
    if held.service.look(|state| find(state, id, name).is_none()) {
        return Ok(None);
    }
    let Some(info) = show(held, name).await?.filter(|info| info.state != VolumeState::Deleting) else {
        return Ok(None);
    };
    if info.origin.is_some() {
        return Ok(Some(ControlRequest::VolumeFlatten { name: name.clone(), rate: None }));
    }
    let wanted = held.read(|state| {
        let volume_type = volume_type::of_volume(state, find(state, id, name)?)?;
        Some(volume_type::provision(volume_type))
    });
    let needs_zeroes = wanted.await? == Some(Provision::Eager) && info.provision != Provision::Eager;
    Ok(needs_zeroes.then(|| ControlRequest::VolumeSet { name: name.clone(), provision: Provision::Eager }))
}
