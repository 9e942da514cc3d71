//! Clients of the metadata service: daemons and the command line.
//! C1: a request that changes state is sent again only if it had no effect (nobody was reached, or a node said so) or if
//! doing it twice is the same as once. C2: it ends by its deadline, which for
//! patient callers begins when a name is resolved. C3: cheap to clone; all clones share connections.
//! C4: a late reply closes no connection.

mod backoff;
mod delegation;
mod enrol;
mod heartbeats;
mod level;
mod nodes;
mod replacement;
mod send;
mod watch;

pub use backoff::Backoff;
pub use delegation::{claimed_user, on_behalf_of, presented_ticket, with_current_user, with_ticket};
pub use enrol::{Applicant, Joined};
pub use heartbeats::{HEARTBEAT_PERIOD, HeartbeatStream};
pub use send::{LEVEL_HEADER, Response, request_on};

use crate::{DialError, Interest, Machine, ProtoError, ReplyFuture, Security, Untrusted, resolver};
use ashlar_trust::{Credentials, TrustError};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, ListQuery};
use ashlar_types::view::ClusterView;
use ashlar_types::{BoxFuture, Level, Revision};
use level::Obstacle;
use nodes::{Link, Nodes};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// How long a request is tried if nobody says otherwise. Longer than an election and the service's own limit (5 s).
const DEADLINE: Duration = Duration::from_secs(10);
/// How long the first lookup of the nodes' names may take: glibc tries three name servers twice, for 5 s each.
const RESOLVE_LIMIT: Duration = Duration::from_secs(30);
/// Short, since one node that is cut off delays the next attempt while the others elect a leader.
const ANYWHERE_LIMIT: Duration = Duration::from_millis(400);
/// A new leader is briefly busy too, and the outage before it is then the cause of a timeout.
const BUSY_REPORTED_AFTER: u32 = 8;
const REPORT_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum ControlClientError {
    /// The metadata service answered, with a refusal.
    #[error(transparent)]
    Refused(ControlError),
    /// [`ControlError::Rollback`]. Like an outage, and unlike a refusal, it says nothing about the request.
    #[error("{0}")]
    Rollback(String),
    /// The cluster is below [`Level::OLDEST`]. The request had no effect, and is served after `ashlar upgrade finish`.
    #[error("{0}")]
    NeedsFinish(String),
    #[error("no metadata node could be reached within {} ms; tried {}", .waited.as_millis(), .tried.join(", "))]
    Unreachable { tried: Vec<String>, waited: Duration },
    /// Only for requests that must not be sent twice.
    #[error("the connection to {address} broke before a reply arrived; the request may have taken effect ({source})")]
    Broken { address: String, source: Box<tonic::Status> },
    #[error("{address} does not understand the request; upgrade the metadata nodes first")]
    NotUnderstood { address: String, source: Box<tonic::Status> },
    #[error("cannot decode a reply from {address}: {source}")]
    Protocol { address: String, source: ProtoError },
    #[error("{address:?} is not an address like HOST:PORT")]
    Address { address: String },
    #[error("no trusted connection to {address}: {why}")]
    Untrusted { address: String, why: Box<Untrusted> },
    /// The caller's role doesn't allow it; in the node's words.
    #[error("{reason}")]
    Denied { reason: String },
    #[error(transparent)]
    Credentials(#[from] TrustError),
}

impl From<ControlError> for ControlClientError {
    fn from(error: ControlError) -> Self {
        match error {
            ControlError::Rollback(why) => ControlClientError::Rollback(why),
            refusal => ControlClientError::Refused(refusal),
        }
    }
}

impl ControlClientError {
    /// Whether the service was unreachable or overloaded, or waits for `ashlar upgrade finish`, so that the same request may succeed later.
    pub fn is_outage(&self) -> bool {
        use ControlClientError::{Broken, Refused, Unreachable};
        self.needs_finish()
            || matches!(
                self,
                Unreachable { .. } | Broken { .. } | Refused(ControlError::Undecided | ControlError::Busy)
            )
    }

    /// Whether the cluster is below the oldest level at which this version serves, whichever release runs it.
    pub fn needs_finish(&self) -> bool {
        matches!(self, ControlClientError::NeedsFinish(_))
    }

    fn of_status(address: String, status: tonic::Status) -> ControlClientError {
        let reason = status.message().to_owned();
        match status.code() {
            // The node is well, and of a program that does not know this request.
            tonic::Code::InvalidArgument => ControlClientError::NotUnderstood { address, source: Box::new(status) },
            tonic::Code::PermissionDenied => ControlClientError::Denied { reason },
            tonic::Code::Unauthenticated => {
                ControlClientError::Untrusted { address, why: Box::new(Untrusted::Rejected(reason)) }
            }
            _ => ControlClientError::Broken { address, source: Box::new(status) },
        }
    }
}

/// See the header of this file.
#[derive(Clone, Debug)]
pub struct ControlClient {
    nodes: Arc<Nodes>,
    interest: Interest,
}

/// What one attempt at one node came to.
enum Attempt<T> {
    Decided(Result<T, ControlClientError>),
    /// It had no effect, or may be repeated.
    Again,
    /// It had no effect, because the leader has too much to do.
    Busy,
    /// It had no effect, and at this node it would have none again.
    Untrusted(ControlClientError),
    /// It had no effect, because some state was rolled back.
    Outdated(ControlError),
}

impl ControlClient {
    /// `addresses`: `HOST:PORT` of metadata nodes, at least one; others are learned from the answers. Connects when it is
    /// first used, without TLS.
    pub fn new(addresses: impl IntoIterator<Item = String>) -> Result<ControlClient, ControlClientError> {
        ControlClient::with_credentials(addresses, None)
    }

    /// With mutual TLS, if there are any.
    pub fn with_credentials(
        addresses: impl IntoIterator<Item = String>,
        credentials: Option<Credentials>,
    ) -> Result<ControlClient, ControlClientError> {
        let security = credentials.map_or(Security::Plaintext, Security::Member);
        Ok(ControlClient { nodes: Arc::new(Nodes::new(addresses, security)?), interest: Interest::All })
    }

    /// With the credentials that this user has for these addresses, if any: see [`ashlar_trust::local`].
    pub fn of_user(addresses: impl IntoIterator<Item = String>) -> Result<ControlClient, ControlClientError> {
        let addresses: Vec<String> = addresses.into_iter().collect();
        let path = ashlar_trust::local::named().or_else(|| ashlar_trust::local::find(&addresses));
        ControlClient::with_credentials(addresses, path.as_deref().map(Credentials::load).transpose()?)
    }

    pub fn credentials(&self) -> Option<&Credentials> {
        match &self.nodes.security {
            Security::Member(credentials) => Some(credentials),
            Security::Plaintext | Security::Joining(_) => None,
        }
    }

    pub fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        self.request_within(request, DEADLINE)
    }

    /// A long list is read in pages, each within the limit.
    pub fn request_within(&self, request: ControlRequest, limit: Duration) -> ReplyFuture<'_> {
        match ListQuery::of(&request) {
            Some(query) => Box::pin(self.list_within(query, limit)),
            None => self.request_once(request, limit),
        }
    }

    /// All items from the query's page on, as the reply of the unpaged list.
    pub fn list(&self, query: ListQuery) -> ReplyFuture<'_> {
        Box::pin(self.list_within(query, DEADLINE))
    }

    async fn list_within(&self, mut query: ListQuery, limit: Duration) -> Result<ControlReply, ControlClientError> {
        let mut pages = Vec::new();
        loop {
            let request = ControlRequest::ListPage(Box::new(query.clone()));
            let ControlReply::Page { items, next } = self.request_once(request, limit).await? else { break };
            pages.push(*items);
            match next {
                None => return ControlReply::join_pages(pages).ok_or_else(|| ControlClientError::missing("a list")),
                // A service that does not advance must not keep the caller for ever.
                Some(_) if next <= query.after => break,
                Some(_) => query.after = next,
            }
        }
        Err(ControlClientError::missing("the next page"))
    }

    fn request_once(&self, request: ControlRequest, limit: Duration) -> ReplyFuture<'_> {
        Box::pin(
            async move { self.persist(limit, request.properties().is_repeatable, || self.attempt(&request)).await },
        )
    }

    /// Makes attempts until one decides (C1, C2).
    async fn persist<T, F: Future<Output = Attempt<T>>>(
        &self,
        limit: Duration,
        is_repeatable: bool,
        attempt: impl Fn() -> F,
    ) -> Result<T, ControlClientError> {
        // Callers with a shorter limit ask again by themselves, and find the result of the lookup then.
        if limit >= DEADLINE {
            let _ = tokio::time::timeout(RESOLVE_LIMIT, resolver::SYSTEM.resolve_any(self.nodes.addresses())).await;
        }
        let deadline = Instant::now() + limit;
        let (mut untrusted, mut in_a_row, mut was_outdated, mut backoff) = (None, 0, false, Backoff::default());
        let mut busy_in_a_row = 0;
        loop {
            match tokio::time::timeout_at(deadline, attempt()).await {
                Ok(Attempt::Decided(result)) => return result,
                Ok(Attempt::Again) => (in_a_row, busy_in_a_row) = (0, 0),
                Ok(Attempt::Busy) => (in_a_row, busy_in_a_row) = (0, busy_in_a_row + 1),
                Ok(Attempt::Untrusted(error)) => (untrusted, in_a_row) = (Some(error), in_a_row + 1),
                Ok(Attempt::Outdated(refusal)) if was_outdated => return Err(refusal.into()),
                Ok(Attempt::Outdated(refusal)) => (untrusted, was_outdated) = (Some(refusal.into()), true),
                Err(_) if is_repeatable => break,
                Err(_) => return Err(ControlError::Undecided.into()),
            }
            let pause = backoff.pause();
            // One more than there are nodes: the first round may have used connections that were made with an older certificate.
            if in_a_row > self.nodes.addresses().len() || Instant::now() + pause >= deadline {
                break;
            }
            tokio::time::sleep(pause).await;
        }
        let busy = (busy_in_a_row >= BUSY_REPORTED_AFTER).then(|| ControlError::Busy.into());
        Err(untrusted.or(busy).unwrap_or_else(|| self.unreachable(limit)))
    }

    /// Asks all nodes at once, for what any of them answers, and gives the first answer that is no refusal.
    pub fn request_anywhere(&self, request: ControlRequest) -> ReplyFuture<'_> {
        Box::pin(async move {
            let (answers, mut answered) = mpsc::channel(1);
            for address in self.nodes.addresses() {
                let (nodes, answers) = (self.nodes.clone(), answers.clone());
                let request = request.clone();
                // Goes on after the first answer: that node may have lost its leader without knowing.
                tokio::spawn(tokio::time::timeout(ANYWHERE_LIMIT, async move {
                    let link = nodes.connect_to(&address).await.ok()?;
                    // Nothing else may use this connection, and the certificate that it was made with expires.
                    let response = nodes.send(&link, &request).await.inspect_err(|status| {
                        if status.code() == tonic::Code::Unauthenticated {
                            nodes.forget(&address);
                        }
                    });
                    let result = response.ok()?.answer.ok()?;
                    answers.try_send(result.ok()?).ok()
                }));
            }
            drop(answers);
            answered.recv().await.ok_or_else(|| self.unreachable(ANYWHERE_LIMIT))
        })
    }

    /// Makes one attempt at one node, for a request that each node answers for itself.
    pub fn request_of<'a>(&'a self, address: &'a str, request: ControlRequest, limit: Duration) -> ReplyFuture<'a> {
        Box::pin(async move {
            let attempt = async {
                let address = address.to_owned();
                match self.nodes.connect_to(&address).await {
                    Ok(link) => match self.nodes.send(&link, &request).await {
                        Ok(response) => self.judge(address, response.answer, false),
                        Err(status) => self.on_status(address, status, false),
                    },
                    Err(error) => self.on_unconnected(address, error),
                }
            };
            match tokio::time::timeout(limit, attempt).await {
                Ok(Attempt::Decided(result)) => result,
                Ok(Attempt::Untrusted(error)) => Err(error),
                _ => Err(ControlClientError::Unreachable { tried: vec![address.to_owned()], waited: limit }),
            }
        })
    }

    /// Views from `from` on, for as long as the receiver lives: each is a difference for [`ClusterView::apply`]. Follows the
    /// leader and reconnects by itself. It waits for a cluster below [`Level::OLDEST`], and logs why. Has to be called within a tokio runtime.
    pub fn watch(&self, from: Revision) -> mpsc::Receiver<ClusterView> {
        watch::start(self.nodes.clone(), from, self.interest)
    }

    /// A clone whose watches keep only some of the PGs that barriers and merges wait for.
    #[must_use]
    pub fn watching(&self, interest: Interest) -> ControlClient {
        ControlClient { nodes: self.nodes.clone(), interest }
    }

    /// The time between a daemon's reports. The leader of a large cluster lengthens it for OSDs.
    pub fn report_period(&self) -> Duration {
        REPORT_PERIOD.max(Duration::from_millis(self.nodes.report_period_ms.load(Ordering::Relaxed).into()))
    }

    /// The heartbeats of one OSD process.
    pub fn heartbeats(&self) -> HeartbeatStream {
        HeartbeatStream::new(self.nodes.clone())
    }

    fn unreachable(&self, waited: Duration) -> ControlClientError {
        ControlClientError::Unreachable { tried: self.nodes.addresses(), waited }
    }

    /// Tries the supposed leader and goes on to another node where that is the way.
    async fn attempt(&self, request: &ControlRequest) -> Attempt<ControlReply> {
        let (address, link) = match self.nodes.connect().await {
            (address, Ok(link)) => (address, link),
            (address, Err(error)) => return self.on_unconnected(address, error),
        };
        let needs_level = !request.is_served_at_any_level();
        if needs_level {
            let checked = tokio::select! {
                biased;
                checked = Box::pin(level::check(&self.nodes, &link)) => checked,
                // Nothing has been sent that could not be repeated.
                () = self.abandoned(&address, &link, true) => return Attempt::Again,
            };
            match checked {
                Ok(()) => {}
                Err(Obstacle::NotYet(refusal)) => return self.judge(address, Ok(Err(refusal)), true),
                Err(Obstacle::OldRelease) => {
                    return Attempt::Decided(Err(ControlClientError::NeedsFinish(level::OLD_RELEASE.to_owned())));
                }
            }
        }
        let is_repeatable = request.properties().is_repeatable;
        let (headers, ..) = Machine::own(link.local_address).label(delegation::with_user(())).into_parts();
        let response = tokio::select! {
            biased;
            response = send::send(&link.channel, &self.nodes.level, request, headers) => response,
            () = self.abandoned(&address, &link, is_repeatable) => {
                let source = Box::new(tonic::Status::unavailable("the node has stopped responding"));
                let broken = ControlClientError::Broken { address, source };
                return if is_repeatable { Attempt::Again } else { Attempt::Decided(Err(broken)) };
            }
        };
        match response {
            Ok(response) => {
                self.nodes.list_again(&link);
                let is_too_old = needs_level && response.level.is_some_and(|level| level < Level::OLDEST);
                match response.answer {
                    Ok(Err(ControlError::WrongState(why))) if is_too_old => {
                        Attempt::Decided(Err(ControlClientError::NeedsFinish(why)))
                    }
                    answer => self.judge(address, answer, is_repeatable),
                }
            }
            Err(status) => self.on_status(address, status, is_repeatable),
        }
    }

    /// Completes when a request should stop waiting for a silent node (C4). One that must not be repeated has nothing
    /// to gain elsewhere, so it waits until another node leads.
    fn abandoned<'a>(&'a self, address: &str, link: &'a Link, is_repeatable: bool) -> BoxFuture<'a, ()> {
        let address = address.to_owned();
        Box::pin(async move {
            let mut backoff = Backoff::default();
            loop {
                link.liveness.silence().await;
                if self.nodes.has_several() {
                    self.nodes.try_next(&address);
                    if is_repeatable {
                        return;
                    }
                    let has_leader = matches!(self.attempt(&ControlRequest::MdsList).await, Attempt::Decided(Ok(_)));
                    if has_leader && link.liveness.is_silent() {
                        return;
                    }
                }
                tokio::time::sleep(backoff.pause()).await;
            }
        })
    }

    fn on_unconnected<T>(&self, address: String, error: DialError) -> Attempt<T> {
        self.nodes.try_next(&address);
        match error {
            DialError::Untrusted(why) => {
                Attempt::Untrusted(ControlClientError::Untrusted { address, why: Box::new(why) })
            }
            DialError::Address | DialError::Network(_) => Attempt::Again,
        }
    }

    fn on_status<T>(&self, address: String, status: tonic::Status, is_repeatable: bool) -> Attempt<T> {
        let attempt = match ControlClientError::of_status(address.clone(), status) {
            answer @ (ControlClientError::Denied { .. } | ControlClientError::NotUnderstood { .. }) => {
                return Attempt::Decided(Err(answer));
            }
            untrusted @ ControlClientError::Untrusted { .. } => Attempt::Untrusted(untrusted),
            _ if is_repeatable => Attempt::Again,
            broken => Attempt::Decided(Err(broken)),
        };
        self.nodes.forget(&address);
        attempt
    }

    fn judge<T>(
        &self,
        address: String,
        answer: Result<Result<T, ControlError>, ProtoError>,
        is_repeatable: bool,
    ) -> Attempt<T> {
        let result = match answer {
            Ok(result) => result,
            Err(source) => return Attempt::Decided(Err(ControlClientError::Protocol { address, source })),
        };
        match result {
            Err(ControlError::NotLeader { leader }) => {
                self.nodes.follow(&address, leader);
                Attempt::Again
            }
            Err(ControlError::Busy) => Attempt::Busy,
            Err(refusal @ ControlError::Rollback(_)) => {
                // This node alone may be outdated, beside a group that is current.
                self.nodes.try_next(&address);
                Attempt::Outdated(refusal)
            }
            Err(ControlError::Undecided) if is_repeatable => Attempt::Again,
            decided => Attempt::Decided(decided.map_err(Into::into)),
        }
    }
}
