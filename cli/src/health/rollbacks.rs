//! Problems of state that is or may be outdated.

use super::Problem;
use crate::control::Control;
use crate::error::CliError;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::history::Rollback;

/// A leader that refuses everything else still answers this.
pub async fn ask(control: &Control) -> Result<Vec<Rollback>, CliError> {
    match control.ask(ControlRequest::ServiceStatus).await? {
        ControlReply::Status(status) => Ok(status.rollbacks),
        reply => Err(CliError::unexpected("status", &reply)),
    }
}

/// Puts the rollbacks before the problems of the view. While a disk is refused, the usual advice to start, remove or
/// add OSDs could destroy the newest copies, so it is withheld.
pub fn before(rollbacks: &[Rollback], mut others: Vec<Problem>) -> Vec<Problem> {
    if rollbacks.iter().any(|rollback| *rollback != Rollback::Unconfirmed) {
        others.iter_mut().for_each(|problem| problem.what_to_do = "resolve the outdated state above first".into());
    }
    let problem = |rollback: &Rollback| Problem {
        what: rollback.cause(),
        means: rollback.effect().into(),
        what_to_do: rollback.advice(),
    };
    rollbacks.iter().map(problem).chain(others).collect()
}
