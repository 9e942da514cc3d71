//! Tells the cluster the QoS of volumes. Each command goes with a change, so it is computed from the newest specs, whichever task is faster.

use crate::core::Volume;
use crate::core::qos::back_end;
use crate::service::ChangeError;
use crate::service::tasks::{Held, StepError};
use ashlar_types::control::ControlError;

pub(super) async fn apply(held: &Held, types: &[String], volumes: &[String]) -> Result<(), StepError> {
    let mut ids = held.read(|state| back_end::concerned(state, types, volumes)).await?;
    while !ids.is_empty() {
        let before = ids.len();
        match held.change(|draft| Ok(back_end::apply(draft, &ids))).await? {
            Ok(count) => drop(ids.drain(..count)),
            // It is gone, or still to be made: the change that makes it available begins another task.
            Err(ChangeError::Refused(ControlError::NotFound { name, .. })) => {
                held.service.look(|state| {
                    ids.retain(|id| state.get::<Volume>(id).is_some_and(|volume| volume.cluster_name.as_str() != name));
                });
                if ids.len() == before {
                    return Err(StepError::Again(format!("the cluster has no volume {name}")));
                }
            }
            Err(error) => return Err(StepError::again(error)),
        }
    }
    held.end(|_| {}).await
}
