//! The answer to `KeysRotate` waits until the oldest key is refused by every OSD that is up: a revocation relies on that.
//! An OSD's heartbeat names a view only when the OSD has its keys. No I/O.

use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::{Duration, OsdId, Revision, Tick};
use std::collections::BTreeSet;

/// Far longer than it takes to find that a silent OSD is down.
const PATIENCE: Duration = Duration::from_millis(10_000);
const OSDS_NAMED: usize = 8;

/// One that is committed, and not answered yet.
#[derive(Debug)]
pub(crate) struct Rotation {
    revision: Revision,
    /// Those that are down too, since they may come up meanwhile.
    behind: BTreeSet<OsdId>,
    deadline: Tick,
}

impl Rotation {
    pub(crate) fn new(revision: Revision, osds: BTreeSet<OsdId>, now: Tick) -> Rotation {
        Rotation { revision, behind: osds, deadline: now + PATIENCE }
    }

    pub(crate) fn on_heartbeat(&mut self, osd: OsdId, view: Revision) {
        if view >= self.revision {
            self.behind.remove(&osd);
        }
    }

    /// `None` while it has to wait.
    pub(crate) fn answer(
        &self,
        now: Tick,
        is_up: impl Fn(OsdId) -> bool,
    ) -> Option<Result<ControlReply, ControlError>> {
        let mut awaited = self.behind.iter().filter(|osd| is_up(**osd)).peekable();
        if awaited.peek().is_none() {
            return Some(Ok(ControlReply::Done { revision: self.revision }));
        }
        if now < self.deadline {
            return None;
        }
        let names: Vec<String> = awaited.take(OSDS_NAMED).map(ToString::to_string).collect();
        Some(Err(ControlError::Fencing { waiting_for: names.join(", ") }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotation_is_done_when_each_osd_has_its_view_or_is_down() {
        let (revision, start) = (Revision(7), Tick(0));
        let done = Some(Ok(ControlReply::Done { revision }));
        let mut rotation = Rotation::new(revision, BTreeSet::from([OsdId(1), OsdId(2)]), start);
        rotation.on_heartbeat(OsdId(1), revision);
        rotation.on_heartbeat(OsdId(2), Revision(6));
        assert_eq!(rotation.answer(start, |_| true), None);
        assert_eq!(rotation.answer(start, |osd| osd != OsdId(2)), done);
        let late = ControlError::Fencing { waiting_for: "osd.2".into() };
        assert_eq!(rotation.answer(start + PATIENCE, |_| true), Some(Err(late)));
        rotation.on_heartbeat(OsdId(2), Revision(8));
        assert_eq!(rotation.answer(start, |_| true), done);
    }
}
