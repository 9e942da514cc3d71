//! Decides whether a write that finds no space fails. While the metadata service has something to purge, the client is
//! told to retry instead, because a fast writer can fill an OSD before the purge has taken effect.

use ashlar_types::view::ClusterView;
use ashlar_types::{Duration, Tick};
use ashlar_wire::IoStatus;

/// What can be purged may all be on other OSDs. This is well below the 30 s after which guests give up on a disk.
const WAIT_MAX: Duration = Duration::from_millis(10_000);
/// Clients retry more often than this, so a longer pause means that the shortage was over.
const PAUSE: Duration = Duration::from_millis(3000);

#[derive(Debug, Default)]
pub(crate) struct SpaceWait {
    has_expendable: bool,
    /// The last purged blocks may take until then to become free.
    freed_by: Tick,
    /// The first and the latest write of the present shortage.
    shortage: Option<(Tick, Tick)>,
}

impl SpaceWait {
    pub(crate) fn on_view(&mut self, view: &ClusterView, now: Tick) {
        let has_expendable = view.layout.as_ref().is_some_and(|layout| layout.has_expendable);
        match (std::mem::replace(&mut self.has_expendable, has_expendable), has_expendable) {
            (true, false) => self.freed_by = now + WAIT_MAX,
            (false, true) => self.shortage = None,
            _ => {}
        }
    }

    /// The reply to a write for which some member has no space.
    pub(crate) fn refusal(&mut self, now: Tick) -> IoStatus {
        let since = self.shortage.filter(|(_, latest)| now < *latest + PAUSE).map_or(now, |(first, _)| first);
        self.shortage = Some((since, now));
        let is_space_coming = self.has_expendable || now < self.freed_by;
        if is_space_coming && now < since + WAIT_MAX { IoStatus::Retry } else { IoStatus::NoSpace }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::layout::Layout;

    fn view(has_expendable: bool) -> ClusterView {
        ClusterView { layout: Some(Layout { has_expendable, ..Layout::default() }), ..ClusterView::default() }
    }

    fn second(number: u64) -> Tick {
        Tick(0) + Duration::from_millis(1000 * number)
    }

    #[test]
    fn a_write_is_retried_for_a_bounded_time_and_only_while_a_purge_may_help() {
        let mut wait = SpaceWait::default();
        assert_eq!(wait.refusal(second(1)), IoStatus::NoSpace);
        wait.on_view(&view(true), second(2));
        assert!((2..12).all(|at| wait.refusal(second(at)) == IoStatus::Retry));
        assert!((12..20).all(|at| wait.refusal(second(at)) == IoStatus::NoSpace));
        wait.on_view(&view(false), second(30));
        assert_eq!(wait.refusal(second(31)), IoStatus::Retry, "the last volume is still being freed");
        assert_eq!(wait.refusal(second(40)), IoStatus::NoSpace);
    }
}
