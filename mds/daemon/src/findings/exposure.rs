//! The leader reports the attachments that are open to every host. A health check cannot look for them itself: the list
//! of attachments is long, and targets hold secrets that most callers may not read.

use super::sealing::report;
use crate::node_thread::NodeHandle;
use ashlar_health::exposure;
use ashlar_health::findings::{OPEN_ATTACHMENTS, OpenAttachments};
use ashlar_mds_core::state::ClusterState;
use ashlar_types::Level;
use ashlar_types::control::{AttachmentInfo, ControlReply, ControlRequest, ListKind, ListQuery};
use ashlar_types::iscsi::{IscsiTarget, TARGETS};
use ashlar_types::records::Record;
use ashlar_wire_control::ControlClient;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(1);
/// Added to the period, so that the search takes the same share of the leader's time in a cluster of any size.
const PAUSE_PER_ATTACHMENT: Duration = Duration::from_millis(2);

pub(crate) async fn run(node: NodeHandle, client: ControlClient) {
    // The log index up to which the record is known to be right.
    let mut reported = None;
    loop {
        tokio::time::sleep(PERIOD).await;
        let is_leader = node.published().borrow().is_leader;
        if !is_leader {
            continue;
        }
        let applied = node.inspect(|state| (state.level() >= Level::EIGHT).then(|| state.applied())).await.flatten();
        if applied.is_none() || applied == reported {
            continue;
        }
        let (Some(attachments), Some(targets)) = (attachments(&node).await, targets(&node).await) else { continue };
        let finding = OpenAttachments::of(exposure::find(&attachments, &targets));
        reported = report(&node, &client, OPEN_ATTACHMENTS, finding).await.and(applied);
        tokio::time::sleep(PAUSE_PER_ATTACHMENT * u32::try_from(attachments.len()).unwrap_or(u32::MAX)).await;
    }
}

/// Reads in pages, so that the node's thread is not held up.
async fn attachments(node: &NodeHandle) -> Option<Vec<AttachmentInfo>> {
    let (mut all, mut query) = (Vec::new(), ListQuery::new(ListKind::Attachments));
    loop {
        let request = ControlRequest::ListPage(Box::new(query.clone()));
        let Some(Ok(ControlReply::Page { items, next })) = node.inspect(move |state| state.query(&request)).await?
        else {
            return None;
        };
        let ControlReply::Attachments(page) = *items else { return None };
        all.extend(page);
        if next.is_none() {
            return Some(all);
        }
        query.after = next;
    }
}

async fn targets(node: &NodeHandle) -> Option<Vec<IscsiTarget>> {
    let read = |state: &ClusterState| state.records_below(TARGETS).map(|(_, record)| record.clone()).collect();
    let records: Vec<Record> = node.inspect(read).await?;
    // A target that is left out would make its attachment look like one for NBD.
    records.into_iter().map(|record| serde_json::from_slice(&node.sealer().open(record)?.value).ok()).collect()
}
