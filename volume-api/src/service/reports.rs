//! Applies the cluster's reports (core/report) before any request reads or changes the state. Any instance may apply any step.

use super::{ChangeError, Service, unreachable};
use crate::core::report;
use crate::core::volume::keyring::{self, Keyring, Stacks};
use ashlar_types::control::ControlError;
use ashlar_types::owner::{Event, Report};
use ashlar_wire_control::ControlClientError;
use std::sync::Arc;

impl Service {
    /// Returns when the state that this instance has read holds no report. Sends no request if there is none.
    pub(super) async fn apply_reports(&self) -> Result<(), ChangeError> {
        while let Some(next) = self.look(|state| report::oldest(state).cloned()) {
            let needs_pools = self.look(|state| report::needs_pools(state, &next));
            let pools = if needs_pools { self.pools().await? } else { Arc::default() };
            let stacks = self.stacks_for(&next).await?;
            let compute_task = self.compute_task();
            let step = self.commit(|draft| {
                let is_still_next = report::oldest(draft.state()) == Some(&next);
                Ok(is_still_next.then(|| {
                    report::apply(draft, &next, &pools, compute_task);
                    if let Some(stacks) = &stacks {
                        keyring::follow(draft, &next.id, stacks, true);
                    }
                }))
            });
            // The audit trail must not attribute this to the user whose request happens to find the report.
            ashlar_wire_control::on_behalf_of("itself".to_owned(), step).await?;
        }
        Ok(())
    }

    /// Returns the stacks of a volume whose key may depend on the reported change.
    async fn stacks_for(&self, report: &Report) -> Result<Option<Stacks>, ChangeError> {
        let Event::VolumeChanged(facts) = &report.event else { return Ok(None) };
        if self.look(|state| state.get::<Keyring>(&report.id).is_none()) {
            return Ok(None);
        }
        match self.stacks(&facts.name).await {
            Ok(stacks) => Ok(Some(stacks)),
            // The volume has been renamed or deleted since, so a newer report has replaced this one.
            Err(ControlClientError::Refused(ControlError::NotFound { .. })) => Ok(None),
            Err(error) => Err(unreachable(&error).into()),
        }
    }
}
