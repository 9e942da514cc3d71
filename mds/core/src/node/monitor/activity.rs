//! Keeps each gateway's last report of when its volumes were used.

use super::check_count;
use crate::node::MetadataNode;
use crate::state::check_text;
use ashlar_types::Duration;
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::monitoring::{ACTIVITY_VOLUMES_MAX, ActivityReport};

/// Reports come every two seconds.
const KEPT: Duration = Duration::from_millis(6000);

impl MetadataNode {
    pub(in crate::node) fn on_activity_report(
        &mut self,
        report: &ActivityReport,
    ) -> Result<ControlReply, ControlError> {
        check_text("the gateway's name", &report.gateway, false)?;
        check_count("volumes", report.idle_seconds.len(), ACTIVITY_VOLUMES_MAX)?;
        if !self.state.has_gateway(&report.gateway) {
            return Err(ControlError::NotFound { what: "gateway".into(), name: report.gateway.clone() });
        }
        // By the clock that also runs during a pause, in which the gateways go on serving.
        let now = self.now;
        self.monitor.activity.retain(|_, (at, _)| now - *at < KEPT);
        self.monitor.activity.insert(report.gateway.clone(), (now, report.clone()));
        Ok(ControlReply::Done { revision: self.state.view_revision() })
    }

    pub(in crate::node) fn activity_status(&self) -> Result<ControlReply, ControlError> {
        self.check_up_to_date()?;
        let mut status = self.state.activity();
        for (gateway, report) in &mut status.gateways {
            let recent = self.monitor.activity.get(gateway).filter(|(at, _)| self.now - *at < KEPT);
            *report = recent.map(|(_, report)| report.clone());
        }
        Ok(ControlReply::Activity(Box::new(status)))
    }
}
