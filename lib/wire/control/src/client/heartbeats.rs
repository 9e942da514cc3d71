//! The heartbeats of an OSD process: one stream to the leader, opened again where it breaks.
//!
//! A stream whose answer is late stays open, and gets no further heartbeat until that answer arrives. A stalled leader
//! therefore finds one heartbeat of each OSD when it wakes up, and no other work.

use super::level::log_wait;
use super::nodes::{Link, Nodes, stub};
use super::{Backoff, ControlClientError, REPORT_PERIOD};
use crate::proto;
use crate::proto::heartbeat_answer::Answer;
use ashlar_types::control::{ControlError, ControlRequest, OsdHeartbeat};
use ashlar_types::{BoxFuture, Revision};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

/// Unless the leader asks for a longer one. Within the grace of a suspected OSD (`osd_suspect_grace`) one heartbeat
/// comes, even if it is 100 ms late.
pub const HEARTBEAT_PERIOD: Duration = Duration::from_millis(150);
/// After this time without an answer, the next heartbeat goes to the next node; three fit into the service's patience.
const ANSWER_LIMIT: Duration = Duration::from_millis(500);
/// A follower refuses at once, whereas a new leader may be too busy to answer anything but heartbeats.
const FOLLOWER_LIMIT: Duration = Duration::from_millis(200);

/// Sends one heartbeat at a time. Dropping it ends the stream, which the metadata service takes for a hint that the
/// process died.
pub struct HeartbeatStream {
    nodes: Arc<Nodes>,
    /// By address.
    streams: BTreeMap<String, Stream>,
    /// The node that has accepted the last heartbeat.
    leader: Option<String>,
    period: Duration,
    backoff: Backoff,
    last_due: Option<Instant>,
    /// The last cause of a wait that was logged.
    logged: String,
}

struct Stream {
    sender: mpsc::Sender<proto::OsdHeartbeat>,
    answers: Answers,
    is_answer_owed: bool,
    is_probed: bool,
    /// Whether the node has missed none of the heartbeats since this stream's first, and has forgotten none.
    is_complete: bool,
    term: Option<u64>,
    period: Duration,
    report_period_ms: u32,
}

enum Answers {
    Opening(BoxFuture<'static, Result<Streaming<proto::HeartbeatAnswer>, Status>>),
    Open(Box<Streaming<proto::HeartbeatAnswer>>),
}

impl std::fmt::Debug for HeartbeatStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HeartbeatStream").field("leader", &self.leader).finish_non_exhaustive()
    }
}

impl HeartbeatStream {
    pub(super) fn new(nodes: Arc<Nodes>) -> HeartbeatStream {
        let (streams, leader, backoff, last_due, logged) = Default::default();
        HeartbeatStream { nodes, streams, leader, period: HEARTBEAT_PERIOD, backoff, last_due, logged }
    }

    /// Waits until the next heartbeat is due, or the leader asks for it.
    pub fn due(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let at = self.last_due.map_or_else(Instant::now, |last| last + self.period);
            match self.leader.as_ref().and_then(|leader| self.streams.get_mut(leader)) {
                Some(stream) if stream.is_probed => stream.is_probed = false,
                // The next exchange notices if the stream has ended.
                Some(stream) if !stream.is_answer_owed => drop(tokio::time::timeout_at(at, stream.next()).await),
                _ => sleep_until(at).await,
            }
            self.last_due = Some(Instant::now());
        })
    }

    /// Sends one heartbeat and waits for its answer: the revision of the view at the leader, or its refusal. After a
    /// failure, the next call tries the next node. Giving up the call keeps the stream.
    ///
    /// `heartbeat` is called only if one can be sent, with whether the node may lack earlier ones.
    pub fn send<'a>(
        &'a mut self,
        heartbeat: &'a mut (dyn FnMut(bool) -> OsdHeartbeat + Send),
    ) -> BoxFuture<'a, Result<Revision, ControlClientError>> {
        Box::pin(async move {
            // Another task may find the leader meanwhile, which must not be given up for this node's failure.
            let address = self.leader.take().unwrap_or_else(|| self.nodes.supposed_leader());
            let result = timeout(ANSWER_LIMIT, self.exchange(&address, heartbeat)).await.unwrap_or_else(|_| {
                self.nodes.try_next(&address);
                Err(self.unreachable())
            });
            match &result {
                Ok(_) => {
                    self.streams.retain(|other, _| *other == address);
                    (self.period, self.backoff) = (self.streams[&address].period, Backoff::default());
                    let report_period_ms = self.streams[&address].report_period_ms;
                    self.nodes.report_period_ms.store(report_period_ms, Ordering::Relaxed);
                    // Only the leader of a large cluster asks for fewer reports.
                    if Duration::from_millis(report_period_ms.into()) > REPORT_PERIOD {
                        self.nodes.connect_standby(Instant::now().into_std());
                    }
                    self.leader = Some(address);
                    return result;
                }
                Err(ControlClientError::Refused(ControlError::NotLeader { leader })) => {
                    self.streams.remove(&address);
                    self.nodes.follow(&address, leader.clone());
                }
                Err(ControlClientError::Rollback(_)) => {
                    self.streams.remove(&address);
                    self.nodes.try_next(&address);
                }
                Err(ControlClientError::NeedsFinish(cause)) => log_wait(&mut self.logged, cause),
                Err(_) => {}
            }
            self.period = HEARTBEAT_PERIOD.max(self.backoff.pause());
            result
        })
    }

    async fn exchange(
        &mut self,
        address: &str,
        heartbeat: &mut (dyn FnMut(bool) -> OsdHeartbeat + Send),
    ) -> Result<Revision, ControlClientError> {
        if !self.streams.contains_key(address) {
            let Ok(link) = self.nodes.connect_to(address).await else {
                self.nodes.try_next(address);
                return Err(self.unreachable());
            };
            if self.streams.values().any(|stream| stream.is_answer_owed) {
                refuse_follower(&self.nodes, &link).await?;
            }
            self.streams.insert(address.to_owned(), Stream::open(&link));
        }
        if self.streams[address].is_answer_owed {
            self.answer(address).await?;
        }
        // The other nodes miss what this heartbeat reports.
        self.streams.iter_mut().for_each(|(other, stream)| stream.is_complete &= other == address);
        let stream = self.streams.get_mut(address).expect("opened above");
        let heartbeat = heartbeat(!std::mem::replace(&mut stream.is_complete, true));
        // There is room, since no heartbeat is under way. If the call has ended, the answer says so.
        let _ = stream.sender.try_send(heartbeat.into());
        stream.is_answer_owed = true;
        self.answer(address).await
    }

    async fn answer(&mut self, address: &str) -> Result<Revision, ControlClientError> {
        let stream = self.streams.get_mut(address).expect("the caller has opened it");
        let failure = match stream.answer().await {
            Ok(Answer::Revision(revision)) => return Ok(Revision(revision)),
            Ok(Answer::Error(error)) => match ControlError::try_from(error) {
                Ok(refusal) => {
                    stream.is_complete = false;
                    return Err(match refusal {
                        // Nothing else about the cluster's state makes a leader refuse a heartbeat so.
                        ControlError::WrongState(why) => ControlClientError::NeedsFinish(why),
                        refusal => refusal.into(),
                    });
                }
                Err(source) => ControlClientError::Protocol { address: address.to_owned(), source },
            },
            Err(status) if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => {
                ControlClientError::of_status(address.to_owned(), status)
            }
            Err(_) => self.unreachable(),
        };
        self.streams.remove(address);
        self.nodes.forget(address);
        Err(failure)
    }

    fn unreachable(&self) -> ControlClientError {
        ControlClientError::Unreachable { tried: self.nodes.addresses(), waited: ANSWER_LIMIT }
    }
}

/// Fails if the node says that it does not lead. A late leader would miss what a heartbeat to a follower reports, and
/// the OSD would then send it all its layers again.
async fn refuse_follower(nodes: &Nodes, link: &Link) -> Result<(), ControlError> {
    let request = ControlRequest::MdsList;
    let Ok(Ok(response)) = timeout(FOLLOWER_LIMIT, nodes.send(link, &request)).await else { return Ok(()) };
    match response.answer {
        Ok(Err(refusal @ ControlError::NotLeader { .. })) => Err(refusal),
        _ => Ok(()),
    }
}

impl Stream {
    fn open(link: &Link) -> Stream {
        let (mut client, (sender, receiver)) = (stub(&link.channel), mpsc::channel(1));
        let opening = async move { Ok(client.heartbeats(ReceiverStream::new(receiver)).await?.into_inner()) };
        Stream {
            sender,
            answers: Answers::Opening(Box::pin(opening)),
            is_answer_owed: false,
            is_probed: false,
            is_complete: false,
            term: None,
            report_period_ms: 0,
            period: HEARTBEAT_PERIOD,
        }
    }

    /// An answer or a probe. Nothing is lost if this is cancelled.
    async fn next(&mut self) -> Result<proto::HeartbeatAnswer, Status> {
        loop {
            match &mut self.answers {
                Answers::Opening(opening) => {
                    let answers = opening.await?;
                    self.answers = Answers::Open(Box::new(answers));
                }
                Answers::Open(answers) => {
                    return answers.message().await?.ok_or_else(|| Status::unavailable("the stream has ended"));
                }
            }
        }
    }

    async fn answer(&mut self) -> Result<Answer, Status> {
        loop {
            let proto::HeartbeatAnswer { answer, period_ms, term, report_period_ms } = self.next().await?;
            let Some(answer) = answer else {
                self.is_probed = true;
                continue;
            };
            self.is_answer_owed = false;
            self.is_complete &= self.term.replace(term).is_none_or(|before| before == term);
            self.period = HEARTBEAT_PERIOD.max(Duration::from_millis(period_ms.into()));
            self.report_period_ms = report_period_ms;
            return Ok(answer);
        }
    }
}
