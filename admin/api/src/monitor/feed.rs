//! A cached value that one task refreshes: often while it is being read, and seldom otherwise.

use crate::error::{Error, ErrorCode, Result};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// A feed is idle when it has not been read for this long.
const IDLE_AFTER: Duration = Duration::from_secs(10);

pub struct Feed<T>(watch::Sender<Inner<T>>);

struct Inner<T> {
    value: Result<Arc<T>>,
    read_at: Option<Instant>,
    /// Counts the reasons for a refresh.
    version: u64,
    /// The highest version that a reader has asked for.
    wanted: u64,
    /// The version at the start of the last finished refresh.
    refreshed: u64,
}

impl<T> Inner<T> {
    fn is_idle(&self) -> bool {
        self.wanted <= self.refreshed && self.read_at.is_none_or(|at| at.elapsed() > IDLE_AFTER)
    }
}

impl<T> Feed<T> {
    pub fn new() -> Feed<T> {
        let value = Err(Error::metadata_unavailable());
        Feed(watch::Sender::new(Inner { value, read_at: None, version: 0, wanted: 0, refreshed: 0 }))
    }

    pub fn last(&self) -> Result<Arc<T>> {
        self.0.borrow().value.clone()
    }

    pub fn is_idle(&self) -> bool {
        self.0.borrow().is_idle()
    }

    /// Makes the next reader wait for a refresh. Without a reader nothing is fetched, so a series of changes is cheap.
    pub fn invalidate(&self) {
        self.0.send_modify(|inner| inner.version += 1);
    }

    /// Counts as a read without waiting, and returns the version that is current.
    pub fn touch(&self) -> u64 {
        let mut version = 0;
        self.0.send_if_modified(|inner| {
            inner.version += u64::from(inner.is_idle());
            inner.read_at = Some(Instant::now());
            version = inner.version;
            std::mem::replace(&mut inner.wanted, version) != version
        });
        version
    }

    /// Returns the value, after a refresh if the feed was idle or has been invalidated.
    pub async fn read(&self) -> Result<Arc<T>> {
        let version = self.touch();
        self.wait_for(|inner| inner.refreshed >= version).await;
        self.last()
    }

    /// Stores the result of `fetch`. An outage keeps the previous value; any other error is passed on to readers.
    pub async fn refresh(&self, fetch: impl Future<Output = Result<Arc<T>>>) {
        let version = self.0.borrow().version;
        let fetched = fetch.await;
        self.0.send_modify(|inner| {
            inner.refreshed = version;
            if !fetched.as_ref().is_err_and(|error| error.code == ErrorCode::MetadataUnavailable) {
                inner.value = fetched;
            }
        });
    }

    /// Sleeps for at most `time`, until a reader needs a refresh.
    pub async fn pause(&self, time: Duration) {
        let _ = tokio::time::timeout(time, self.wait_for(|inner| inner.wanted > inner.refreshed)).await;
    }

    async fn wait_for(&self, condition: impl FnMut(&Inner<T>) -> bool) {
        self.0.subscribe().wait_for(condition).await.map(drop).expect("the feed owns the sender");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_refresh_that_began_before_a_change_does_not_satisfy_a_later_reader() {
        let feed = Feed::new();
        feed.touch();
        let overtaken = async {
            feed.invalidate();
            Ok(Arc::new("old"))
        };
        feed.refresh(overtaken).await;
        let refresher = async {
            feed.pause(Duration::from_secs(60)).await;
            feed.refresh(async { Ok(Arc::new("new")) }).await;
        };
        assert_eq!(*tokio::join!(feed.read(), refresher).0.expect("a value"), "new");
        feed.refresh(async { Err(Error::metadata_unavailable()) }).await;
        assert_eq!(*feed.last().expect("the last known value"), "new");
    }
}
