//! Rotates the keys that sign the capabilities of the data path.

use crate::error::DeployError;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_wire_control::ControlClient;
use ashlar_wire_control::ControlClientError::{Broken, Refused};
use std::time::Duration;

/// Covers an election, and the time for which the leader waits for OSDs.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of replies that may be lost with a leader before the rotation fails.
const LOST_MAX: usize = 5;

/// Rotates the keys at least so many times, and returns when every OSD that is up has the last of them.
pub async fn rotate(control: &ControlClient, times: usize) -> Result<(), DeployError> {
    let (mut done, mut lost, mut behind) = (0, 0, None);
    while done < times {
        match control.request_within(ControlRequest::KeysRotate, ROTATION_TIMEOUT).await {
            Ok(_) => (done, behind) = (done + 1, None),
            // One OSD must not keep the old keys valid at all the others.
            Err(Refused(ControlError::Fencing { waiting_for })) => (done, behind) = (done + 1, Some(waiting_for)),
            // A rotation too many only makes sessions fetch their capabilities again.
            Err(Refused(ControlError::Undecided) | Broken { .. }) if lost < LOST_MAX => lost += 1,
            Err(error) => return Err(error.into()),
        }
    }
    match behind {
        Some(osds) => Err(DeployError::KeysUnconfirmed { osds }),
        None => Ok(()),
    }
}
