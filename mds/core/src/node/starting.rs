//! OSDs that are mounting their stores. This is the leader's memory, and counts only the time in which it ran (F1).
//! A starting OSD is down like any other; the reports only delay marking it out.

use super::MetadataNode;
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::monitoring::Startup;
use ashlar_types::{BootId, Duration, OsdId, Tick};
use std::collections::BTreeMap;

/// Reports come once a second.
const SILENCE_MAX: Duration = Duration::from_millis(5000);

#[derive(Debug, Default)]
pub(super) struct Starting(BTreeMap<OsdId, Mount>);

#[derive(Debug)]
struct Mount {
    boot: BootId,
    /// The process that was registered when this one first reported.
    replaces: BootId,
    io_bytes: u64,
    began: Tick,
    progressed: Tick,
    heard: Tick,
    failed_starts: u32,
}

impl MetadataNode {
    pub(super) fn on_osd_starting(
        &mut self,
        osd: OsdId,
        boot: BootId,
        io_bytes: u64,
    ) -> Result<ControlReply, ControlError> {
        let Some(replaces) = self.state.osd_info(osd).map(|info| info.boot) else {
            return Err(ControlError::NotFound { what: "OSD".into(), name: osd.to_string() });
        };
        // A report can arrive after the registration of its process.
        if replaces != boot {
            let now = self.detector.ran();
            let new = Mount { boot, replaces, io_bytes, began: now, progressed: now, heard: now, failed_starts: 0 };
            let mount = match self.starting.0.remove(&osd).filter(|last| last.replaces == replaces) {
                None => new,
                Some(last) if last.boot != boot => Mount { failed_starts: last.failed_starts.saturating_add(1), ..new },
                Some(last) if last.io_bytes < io_bytes => Mount { io_bytes, progressed: now, heard: now, ..last },
                Some(last) => Mount { heard: now, ..last },
            };
            self.starting.0.insert(osd, mount);
        }
        Ok(ControlReply::Done { revision: self.state.view_revision() })
    }

    pub(super) fn starting_osds(&self) -> BTreeMap<OsdId, Startup> {
        self.starting.0.keys().filter_map(|osd| Some((*osd, self.startup(*osd)?))).collect()
    }

    /// Whether the OSD is likely to be up soon. A short `osd_out_after` also shortens the wait for a stuck mount.
    pub(super) fn is_mount_progressing(&self, osd: OsdId, out_after: Duration) -> bool {
        let idle_max = seconds(out_after.max(SILENCE_MAX));
        self.startup(osd).is_some_and(|it| !it.is_stuck() && !it.keeps_failing() && it.idle_seconds < idle_max)
    }

    fn startup(&self, osd: OsdId) -> Option<Startup> {
        let (mount, now) = (self.starting.0.get(&osd)?, self.detector.ran());
        let is_current = self.state.osd_info(osd).is_some_and(|info| !info.up && info.boot == mount.replaces);
        (is_current && now - mount.heard < SILENCE_MAX).then(|| Startup {
            seconds: seconds(now - mount.began),
            io_bytes: mount.io_bytes,
            idle_seconds: seconds(now - mount.progressed),
            failed_starts: mount.failed_starts,
        })
    }
}

fn seconds(span: Duration) -> u64 {
    span.as_micros() / 1_000_000
}
