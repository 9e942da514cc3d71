//! Applies the cluster's reports (core/report) before any request reads or changes the state. Any instance may apply any step.

use super::{ChangeError, Service};
use crate::core::report;
use std::sync::Arc;

impl Service {
    /// Returns when the state that this instance has read holds no report. Sends no request if there is none.
    pub(super) async fn apply_reports(&self) -> Result<(), ChangeError> {
        while let Some(next) = self.look(|state| report::oldest(state).cloned()) {
            let needs_pools = self.look(|state| report::needs_pools(state, &next));
            let pools = if needs_pools { self.pools().await? } else { Arc::default() };
            let compute_task = self.compute_task();
            let step = self.commit(|draft| {
                let is_still_next = report::oldest(draft.state()) == Some(&next);
                Ok(is_still_next.then(|| report::apply(draft, &next, &pools, compute_task)))
            });
            // The audit trail must not attribute this to the user whose request happens to find the report.
            ashlar_wire_control::on_behalf_of("itself".to_owned(), step).await?;
        }
        Ok(())
    }
}
