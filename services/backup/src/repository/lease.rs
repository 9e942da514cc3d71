//! Keeps a stalled sweep from deleting objects of a bucket after its lock has been broken.
//!
//! A server refuses a request whose signed date is more than 15 minutes old. A sweep sends only requests that are dated
//! within its lease, so the server refuses all of them from a known time on, wherever they were held up.

use crate::now;
use hyper::HeaderMap;
use hyper::header::DATE;
use jiff::civil::DateTime;
use jiff::fmt::rfc2822::DateTimeParser;
use jiff::tz::Offset;
use object_store::client::{HttpError, HttpErrorKind, HttpResponse};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

pub(super) const LEASE_SECONDS: u64 = 5 * 60;
/// The limit of AWS, Ceph and MinIO.
const SIGNATURE_SECONDS: u64 = 15 * 60;
/// For a server to finish a request that it has accepted.
const EXECUTION_SECONDS: u64 = 5 * 60;
/// This long after the start of a lease, none of its requests can take effect.
pub(super) const FENCED_SECONDS: u64 = LEASE_SECONDS + SIGNATURE_SECONDS + EXECUTION_SECONDS;

/// A failure within this time is a refusal, or a connection that the server has closed. A later one may be a timeout,
/// here or in a proxy.
const REFUSAL_MAX: Duration = Duration::from_secs(5);

tokio::task_local! {
    /// `object_store` passes no options from a deletion to its requests.
    static CURRENT: Lease;
}

#[derive(Clone, Debug)]
pub(super) struct Lease {
    /// Seconds since 1970, by the server's clock.
    pub ends_at: u64,
    /// Counts the requests that the server may still carry out.
    pub in_flight: Arc<AtomicUsize>,
}

impl Lease {
    /// Applies the lease to all deletions that `work` sends, and to their retries.
    pub async fn cover<T>(self, work: impl Future<Output = T>) -> T {
        CURRENT.scope(self, work).await
    }

    /// Fails if the task has a lease that does not cover a deletion with these headers.
    pub fn admit(headers: &HeaderMap) -> Result<Option<Attempt>, HttpError> {
        let Ok(Lease { ends_at, in_flight }) = CURRENT.try_with(Lease::clone) else { return Ok(None) };
        // A retry keeps its signature. The host's clock stops it even if the server accepts older dates.
        if signed_at(headers).unwrap_or(0).max(now()) > ends_at {
            return Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other("the deletion's lease has ended")));
        }
        in_flight.fetch_add(1, Ordering::SeqCst);
        Ok(Some(Attempt { in_flight, sent_at: Instant::now() }))
    }
}

/// One request under a lease. If it is dropped, it stays in flight.
#[derive(Debug)]
pub(super) struct Attempt {
    in_flight: Arc<AtomicUsize>,
    sent_at: Instant,
}

impl Attempt {
    pub fn end(self, result: &Result<HttpResponse, HttpError>) {
        let is_over = match result.as_ref().map(|response| response.status().as_u16()) {
            Ok(0..500) => true,
            // A proxy does not know what has become of the request.
            Ok(502 | 504) => false,
            _ => self.sent_at.elapsed() < REFUSAL_MAX,
        };
        if is_over {
            self.in_flight.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

fn signed_at(headers: &HeaderMap) -> Option<u64> {
    let date = headers.get("x-amz-date")?.to_str().ok()?.strip_suffix('Z')?.parse::<DateTime>().ok()?;
    Offset::UTC.to_timestamp(date).ok()?.as_second().try_into().ok()
}

/// An extension of a response: the server's clock, in seconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServerTime(pub u64);

impl ServerTime {
    pub fn of(headers: &HeaderMap) -> Option<ServerTime> {
        let time = DateTimeParser::new().parse_timestamp(headers.get(DATE)?.as_bytes()).ok()?;
        time.as_second().try_into().ok().map(ServerTime)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_deletion_is_admitted_only_if_it_is_signed_and_sent_within_its_lease() {
        const YEAR_3000: u64 = 32_503_680_000;
        for (ends_at, date, is_admitted) in [
            (YEAR_3000, "30000101T000000Z", true),
            (YEAR_3000, "30000101T000001Z", false),
            (9, "19700101T000000Z", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("x-amz-date", date.parse().unwrap());
            let admitted = Lease { ends_at, in_flight: Arc::default() }.cover(async { Lease::admit(&headers) }).await;
            assert_eq!(admitted.is_ok(), is_admitted, "{date}");
        }
    }
}
