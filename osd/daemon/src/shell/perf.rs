//! Passes histograms and space usage from the core to the control thread. They go by message, so that neither thread
//! waits for the other, and with each heartbeat, because nothing else wakes an idle data thread.

use super::{Core, Shell, ToControl};
use std::sync::atomic::Ordering::Relaxed;

impl<C: Core> Shell<C> {
    pub(super) fn report_perf(&mut self) {
        self.shared.counters.longest_turn_micros.store(self.longest_turn.read(self.now).as_micros(), Relaxed);
        let Some(news) = self.core.perf().news(self.now) else { return };
        if let Err(error) = self.outbox.try_send(ToControl::Perf(news))
            && let ToControl::Perf(news) = error.into_inner()
        {
            self.core.perf().on_news_lost(&news);
        }
    }

    pub(super) fn report_space(&mut self) {
        let mut news = self.core.take_space_update();
        self.shared.counters.set_usage(news.usage);
        news.usage.host = self.host.space();
        news.view = self.keyed_view.tell(news.view);
        if let Err(error) = self.outbox.try_send(ToControl::Space(Box::new(news)))
            && let ToControl::Space(news) = error.into_inner()
        {
            self.core.on_space_update_lost(&news);
        }
    }
}
