//! Keeps what daemons report about their paths, for as long as they repeat it.

use super::check_count;
use crate::node::MetadataNode;
use crate::state::check_text;
use ashlar_types::Duration;
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::monitoring::{DaemonKind, PATH_OSDS_MAX, PathReport, STUCK_VOLUMES_MAX};

/// Reports come once a second.
const KEPT: Duration = Duration::from_millis(5000);

impl MetadataNode {
    pub(in crate::node) fn on_path_report(&mut self, report: &PathReport) -> Result<ControlReply, ControlError> {
        let from = &report.from;
        check_text("the daemon's name", &from.name, false)?;
        check_count("OSDs", report.drops_large_packets.len().max(report.slow.len()), PATH_OSDS_MAX)?;
        check_count("volumes", report.stuck.len(), STUCK_VOLUMES_MAX)?;
        for part in report.stuck.iter().flat_map(|volume| volume.name.splitn(2, '@')) {
            check_text("a volume's name", part, false)?;
        }
        let is_member = match from.kind {
            DaemonKind::Osd => from.osd().is_some_and(|osd| self.state.osd_info(osd).is_some()),
            DaemonKind::Gateway => self.state.has_gateway(&from.name),
            DaemonKind::Api => self.monitor.heard.contains_key(from),
            DaemonKind::Mds => false,
        };
        if !is_member {
            return Err(ControlError::NotFound { what: "daemon".into(), name: from.to_string() });
        }
        self.monitor.paths.insert(from.clone(), (self.detector.ran(), report.clone()));
        Ok(ControlReply::Done { revision: self.state.view_revision() })
    }

    pub(super) fn recent_path_reports(&mut self) -> Vec<PathReport> {
        let ran = self.detector.ran();
        self.monitor.paths.retain(|_, (at, _)| ran - *at < KEPT);
        self.monitor.paths.values().map(|(_, report)| report.clone()).collect()
    }
}
