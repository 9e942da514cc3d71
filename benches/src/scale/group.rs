//! Three metadata nodes in simulated time, with a heartbeat of every OSD. A message or a flush takes a millisecond, and the processor time
//! of the leader passes on the simulated clock too, so a leader that cannot keep up falls behind as a real one would.

use super::{OSD_BYTES, OSDS_PER_HOST, Sheet, boot, timed, wrong};
use crate::error::BenchError;
use ashlar_mds_core::node::{DurableState, MetadataNode, NodeAction, NodeConfig, NodeEvent};
use ashlar_mds_core::state::ClusterState;
use ashlar_types::control::{ControlRequest, OsdHeartbeat, OsdUsage};
use ashlar_types::view::ClusterView;
use ashlar_types::{MdsId, OsdId, Revision, Tick};
use ashlar_wire_control::convert::view_from_bytes;
use ashlar_wire_control::proto;
use prost::Message as _;

const HEARTBEAT_SECONDS: f64 = 0.15;
const STEP_SECONDS: f64 = 0.001;
/// The leader's link, 10 Gbit/s, in bytes a second.
const LINK_RATE: f64 = 1.25e9;
/// Long enough for the leader to begin balancing, and for rounds of planning through all pools.
const STEADY_SECONDS: f64 = 20.0;
const PATIENCE_SECONDS: f64 = 30.0;

struct Group {
    nodes: Vec<MetadataNode>,
    /// What reaches each node in the next step.
    inboxes: [Vec<NodeEvent>; 3],
    /// Seconds.
    now: f64,
    /// Encoded, of each OSD that lives.
    heartbeats: Vec<Vec<u8>>,
    /// Periods of heartbeats that have been delivered.
    beats: f64,
}

/// The last host falls silent: no connection breaks, nobody reports it.
pub(super) fn host_dies(state: ClusterState, hosts: u32, sheet: &mut Sheet) -> Result<(), BenchError> {
    let osds = hosts * OSDS_PER_HOST;
    let mut view = state.view_since(Revision(0));
    sheet.note("whole map, KiB", encode(view.clone()).len() as f64 / 1024.0);
    let mut group = Group::new(state, osds)?;
    while group.now < 2.0 {
        group.step();
    }
    let (begin, mut busy, mut longest) = (group.now, 0.0, 0.0_f64);
    while group.now < begin + STEADY_SECONDS {
        let seconds = group.step();
        (busy, longest) = (busy + seconds, longest.max(seconds));
    }
    sheet.note("leader's load, cores", busy / (group.now - begin));
    sheet.note("leader's longest turn, ms", longest * 1e3);

    view.apply(group.leader()?.view_since(view.revision));
    group.heartbeats.truncate((osds - OSDS_PER_HOST) as usize);
    let (death, mut bytes, mut sent, mut known, mut down) = (group.now, 0, 0.0_f64, 0.0, 0);
    while down < OSDS_PER_HOST as usize && group.now < death + PATIENCE_SECONDS {
        group.step();
        let leader = group.leader()?;
        if leader.state().view_revision() == view.revision {
            continue;
        }
        let (message, encoding) = timed(|| encode(leader.view_since(view.revision)));
        let (applied, decoding) = timed(|| view_from_bytes(&message).map(|difference| view.apply(difference)));
        applied.map_err(wrong)?;
        bytes += message.len();
        // Every OSD watches, and a gateway on each host.
        sent = sent.max(group.now + encoding) + message.len() as f64 * f64::from(osds + hosts) / LINK_RATE;
        known = sent + STEP_SECONDS + decoding;
        down = view.osds.values().filter(|osd| !osd.up).count();
    }
    if view.osds.values().any(|osd| osd.up != (osd.id.0 <= osds - OSDS_PER_HOST)) {
        return Err(wrong(format!("{down} OSDs are taken for down, which are not just those of the dead host")));
    }
    sheet.note("a host dies: until the last client has the new map, s", known - death);
    sheet.note("a host dies: map sent to each client, KiB", bytes as f64 / 1024.0);
    Ok(())
}

impl Group {
    fn new(state: ClusterState, osds: u32) -> Result<Group, BenchError> {
        let (cluster, index, data) = (state.cluster(), state.applied(), state.encode());
        drop(state);
        let node = |id| {
            let peers = (1..=3).map(|id| (MdsId(id), format!("mds-{id}.example:7400"))).collect();
            let config = NodeConfig::new(MdsId(id), peers, cluster, 1);
            let mut durable = DurableState::bootstrap(&config);
            (durable.snapshot.index, durable.snapshot.data) = (index, data.clone().into());
            MetadataNode::restore(config, durable).map_err(wrong)
        };
        let heartbeat = |osd: OsdId| {
            let usage = OsdUsage { total: OSD_BYTES, used: OSD_BYTES / 2, free: OSD_BYTES / 2, ..OsdUsage::default() };
            let (osd, boot, usage) = (osd.0, boot(osd).0, Some(usage.into()));
            proto::OsdHeartbeat { osd, boot, usage, view: index, ..Default::default() }.encode_to_vec()
        };
        let (nodes, heartbeats) =
            ((1..=3).map(node).collect::<Result<_, _>>()?, (1..=osds).map(OsdId).map(heartbeat).collect());
        Ok(Group { nodes, inboxes: Default::default(), now: 0.0, heartbeats, beats: 0.0 })
    }

    fn leader(&self) -> Result<&MetadataNode, BenchError> {
        self.nodes.iter().find(|node| node.is_leader()).ok_or_else(|| wrong("no metadata node leads"))
    }

    /// Seconds for which the leader worked.
    fn step(&mut self) -> f64 {
        let (now, mut busy) = (Tick((self.now * 1e6) as u64), 0.0);
        let count = self.heartbeats.len();
        let due = self.now / HEARTBEAT_SECONDS;
        // An OSD has one under way at most.
        let beats = ((self.beats * count as f64) as usize..(due * count as f64) as usize).take(count);
        self.beats = due;
        for (own, (node, inbox)) in self.nodes.iter_mut().zip(std::mem::take(&mut self.inboxes)).enumerate() {
            let (leads, mut actions) = (node.is_leader(), Vec::new());
            let heartbeats = beats.clone().filter(|_| leads).map(|beat| {
                let decoded = proto::OsdHeartbeat::decode(&self.heartbeats[beat % count][..]).expect("encoded here");
                NodeEvent::Request { id: 0, request: ControlRequest::OsdHeartbeat(OsdHeartbeat::from(decoded)) }
            });
            let events = inbox.into_iter().chain(heartbeats).chain([NodeEvent::Timer]);
            let ((), seconds) = timed(|| events.for_each(|event| node.step(now, event, &mut actions)));
            busy += if leads { seconds } else { 0.0 };
            for action in actions {
                match action {
                    NodeAction::Persist(persist) => {
                        self.inboxes[own].push(NodeEvent::Persisted { token: persist.token })
                    }
                    NodeAction::Send { to, bytes } => {
                        self.inboxes[to.0 as usize - 1].push(NodeEvent::RaftMessage { from: node.id(), bytes })
                    }
                    _ => {}
                }
            }
        }
        self.now += STEP_SECONDS.max(busy);
        busy
    }
}

fn encode(view: ClusterView) -> Vec<u8> {
    proto::ClusterView::from(view).encode_to_vec()
}
