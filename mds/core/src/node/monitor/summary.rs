//! The leader's [`Summary`]: the totals of its ledger, and the daemons that report a lack of CPU time.

use crate::node::MetadataNode;
use ashlar_types::Duration;
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::monitoring::{DaemonId, Summary};

/// Longer than the period of reports in any cluster. A starved daemon of a small one may miss several.
const KEPT: Duration = Duration::from_millis(10_000);
const NAMES_MAX: usize = 3;

impl MetadataNode {
    pub(in crate::node) fn on_starvation_report(
        &mut self,
        from: &DaemonId,
        delay_ms: u64,
    ) -> Result<ControlReply, ControlError> {
        if !self.monitor.heard.contains_key(from) {
            return Err(ControlError::NotFound { what: "daemon".into(), name: from.to_string() });
        }
        self.monitor.starved.insert(from.clone(), (self.now, delay_ms));
        Ok(ControlReply::Done { revision: self.state.view_revision() })
    }

    pub(in crate::node) fn summary(&mut self) -> Result<ControlReply, ControlError> {
        self.check_up_to_date()?;
        self.update_ledger();
        self.monitor.starved.retain(|_, (at, _)| self.now - *at < KEPT);
        let mut summary = Summary::default();
        (summary.volumes, summary.volume_bytes) = self.ledger.listed_totals();
        summary.attachments = self.state.attachment_count();
        summary.starved = self.monitor.starved.iter().map(|(id, (_, delay_ms))| (id.clone(), *delay_ms)).collect();
        summary.copy_room =
            self.state.pool_ids().filter_map(|pool| Some((pool, self.room_for_copies(pool)?))).collect();
        summary.uncovered_count = self.state.uncovered_volumes().count() as u64;
        summary.uncovered = self.state.uncovered_volumes().take(NAMES_MAX).cloned().collect();
        Ok(ControlReply::Summary(summary))
    }
}
