//! Tests of single parts. `chaos/mirror` runs them together with the metadata service.

mod driver;
mod pages;
mod procedure;
mod transfer;

use crate::{Page, Run};
use ashlar_types::mirror::{
    Cursor, Incoming, Member, Mirror, MirrorId, MirrorRole, MirrorSettings, PeerView, Point, PointId,
};
use ashlar_types::{Name, Revision, VolumeId};

const BLOCK: u64 = 4096;
const NOW: u64 = 1_000_000;

fn name(text: &str) -> Name {
    Name::new(text).expect("a valid name")
}

fn at(member: u32, block: u64) -> Cursor {
    Cursor { member, offset: block * BLOCK }
}

fn run(block: u64, blocks: u64, is_zero: bool) -> Run {
    Run { offset: block * BLOCK, len: blocks * BLOCK, is_zero }
}

fn page(start: Cursor, end: Cursor, runs: &[Run]) -> Page {
    let len: u64 = runs.iter().filter(|run| !run.is_zero).map(|run| run.len).sum();
    Page { start, end, runs: runs.to_vec(), data: vec![7; len as usize].into() }
}

fn point(id: u64) -> Point {
    Point { id: PointId(id), taken_at: NOW, sizes: vec![10 * BLOCK] }
}

fn incoming(id: u64) -> Incoming {
    let (cursor, traffic) = Default::default();
    Incoming { base: None, point: point(id), worker: "w".into(), cursor, traffic, is_discarded: false }
}

fn mirror(role: MirrorRole, points: &[u64]) -> Mirror {
    Mirror {
        id: MirrorId(1),
        name: name("v"),
        peer: name("peer"),
        members: vec![Member {
            name: name("v"),
            volume: Some(VolumeId(1)),
            labels: [].into(),
            settings: Default::default(),
        }],
        settings: MirrorSettings { rpo_seconds: 10, keep: 1, pool: None, notes: [].into() },
        role,
        term: 1,
        points: points.iter().copied().map(point).collect(),
        peer_view: PeerView::Unknown,
        created_at: 0,
        current_at: None,
        revision: Revision(5),
        incoming: None,
        resync: None,
        has_own_writes: false,
        claim_until: 0,
        wants_point: false,
        holds: Vec::new(),
        kept: Vec::new(),
        trouble: None,
        last_transfer: None,
        received: Default::default(),
    }
}
