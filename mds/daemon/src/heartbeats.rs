//! The streams of OSDs' heartbeats, and what the node sends back on them.

use crate::caller::Caller;
use crate::node_thread::NodeHandle;
use ashlar_mds_core::node::{MetadataNode, NodeEvent};
use ashlar_types::control::{ControlReply, ControlRequest, OsdHeartbeat};
use ashlar_types::{BootId, Level, OsdId};
use ashlar_wire_control::proto::{self, HeartbeatAnswer, heartbeat_answer::Answer};
use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

type Item = Result<HeartbeatAnswer, Status>;

/// Not a part of `Published`, since each change of that wakes every watcher.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    period_ms: AtomicU32,
    report_period_ms: AtomicU32,
    term: AtomicU64,
    /// For probes.
    streams: Mutex<HashMap<OsdId, mpsc::WeakSender<Item>>>,
}

impl Pace {
    pub(crate) fn follow(&self, node: &MetadataNode) {
        let period_ms = node.heartbeat_period().map_or(0, |period| period.as_micros() / 1000);
        self.period_ms.store(u32::try_from(period_ms).unwrap_or(0), Relaxed);
        self.report_period_ms.store(u32::try_from(node.osd_report_period().as_micros() / 1000).unwrap_or(0), Relaxed);
        self.term.store(node.term(), Relaxed);
    }

    pub(crate) fn term(&self) -> u64 {
        self.term.load(Relaxed)
    }

    pub(crate) fn probe(&self, osd: OsdId) {
        let streams = self.streams.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(stream) = streams.get(&osd).and_then(mpsc::WeakSender::upgrade) {
            // A full stream holds a probe already.
            let _ = stream.try_send(Ok(HeartbeatAnswer::default()));
        }
    }
}

/// The heartbeats of one OSD process. Their end is told to the detector, unless this side ends them: an OSD whose connection has outlived its
/// certificate is back at once with the new one.
pub(crate) async fn listen(
    node: NodeHandle,
    caller: Caller,
    mut heartbeats: Streaming<proto::OsdHeartbeat>,
    answers: mpsc::Sender<Item>,
) {
    let mut heard: Option<(OsdId, BootId)> = None;
    let (pace, published, mut stopped) = (node.pace(), node.published(), std::pin::pin!(node.stopped()));
    loop {
        let heartbeat = tokio::select! {
            biased;
            heartbeat = heartbeats.message() => heartbeat,
            // The OSD has to find another node.
            () = &mut stopped => return,
        };
        let Ok(Some(heartbeat)) = heartbeat else { break };
        let level = Level(heartbeat.level);
        let heartbeat = OsdHeartbeat::from(heartbeat);
        let (osd, boot) = (heartbeat.osd, heartbeat.boot);
        let checked = published.borrow().check_program(level);
        let result = match checked {
            Ok(()) => node.request(caller.clone(), ControlRequest::OsdHeartbeat(heartbeat)).await,
            Err(refusal) => node.admit(&caller).map(|_| Err(refusal)),
        };
        let result = match result {
            Ok(result) => result,
            Err(denial) => {
                let _ = answers.send(Err(denial.into())).await;
                return;
            }
        };
        let answer = match result {
            Ok(ControlReply::Done { revision }) => {
                if heard.replace((osd, boot)).is_none() {
                    node.event(NodeEvent::OsdLevel { osd, boot, level });
                    pace.streams.lock().unwrap_or_else(PoisonError::into_inner).insert(osd, answers.downgrade());
                }
                Answer::Revision(revision.0)
            }
            Ok(_) => Answer::Revision(0),
            Err(error) => Answer::Error(error.into()),
        };
        let (period_ms, term) = (pace.period_ms.load(Relaxed), pace.term.load(Relaxed));
        let report_period_ms = pace.report_period_ms.load(Relaxed);
        if answers.send(Ok(HeartbeatAnswer { answer: Some(answer), period_ms, term, report_period_ms })).await.is_err()
        {
            break;
        }
    }
    if let Some((osd, boot)) = heard {
        node.event(NodeEvent::OsdConnectionLost { osd, boot });
    }
}
