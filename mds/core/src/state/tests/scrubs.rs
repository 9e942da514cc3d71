//! Wishes for scrubs, and who may take them away.

use super::*;
use ashlar_types::scrub::ScrubCursor;
use ashlar_types::{ChunkId, ChunkIndex};

const PG: PgId = PgId { pool: PoolId(1), index: 0 };

pub(super) fn report(number: u64, deep: bool) -> ScrubReport {
    ScrubReport { number, deep, ended_at: 99, copies: 3, chunks: 8, mismatches: 0, bad_blocks: 2, repaired_blocks: 1 }
}

impl Cluster {
    fn scrub(&mut self, target: ScrubTarget, deep: bool) -> (u64, usize) {
        match self.ask(ControlRequest::ScrubStart { target, deep }) {
            Ok(ControlReply::Scrub { number, pgs }) => (number, pgs.len()),
            other => panic!("{other:?}"),
        }
    }

    fn scrubbed(&mut self, number: u64, deep: bool) -> Outcome {
        let PgConfig { pg, epoch, primary, .. } = self.pg(0);
        let from = primary.expect("somebody leads");
        self.ask(ControlRequest::ScrubDone { pg, epoch, from, report: report(number, deep) })
    }

    /// The primary reports that scrub `number` has reached this chunk. Returns the chunk at which it would be resumed.
    fn scrub_to(&mut self, number: u64, chunk: u32) -> Option<u32> {
        let PgConfig { pg, epoch, primary, in_sync: members, .. } = self.pg(0);
        let after = ChunkId { layer: LayerId(1), index: ChunkIndex(chunk) };
        let cursor = Some(Box::new(ScrubCursor { after, members, report: report(number, true) }));
        self.ask(ControlRequest::ScrubProgress { pg, epoch, from: primary.expect("active"), cursor })
            .expect("accepted");
        self.resumes_at()
    }

    fn resumes_at(&self) -> Option<u32> {
        self.state.scrub_cursor(PG).map(|cursor| cursor.after.index.0)
    }

    fn scrub_of(&self, pg: PgId) -> PgScrub {
        self.state.view_since(Revision(0)).scrubs.get(&pg).copied().unwrap_or_default()
    }
}

#[test]
fn a_scrub_is_wished_for_all_or_a_pool_or_an_osd_or_some_pgs() {
    let mut cluster = Cluster::with_pool(4, 3);
    cluster.pool("q", 1).expect("made");
    let all = cluster.state.placement.pgs().len();
    let of = |wanted: &dyn Fn(&PgConfig) -> bool, cluster: &Cluster| {
        cluster.state.placement.pgs().values().filter(|p| wanted(&p.value)).count()
    };
    assert_eq!(cluster.scrub(ScrubTarget::All, false), (1, all));
    let in_pool = of(&|c| c.pg.pool == PoolId(2), &cluster);
    assert_eq!(cluster.scrub(ScrubTarget::Pool(name("q")), false), (2, in_pool));
    let on_osd = of(&|c| c.is_member(OsdId(4)), &cluster);
    assert_eq!(cluster.scrub(ScrubTarget::Osd(OsdId(4)), false), (3, on_osd));
    assert_eq!(cluster.scrub(ScrubTarget::Pgs(vec![PG, PG]), true), (4, 1));
    assert_eq!(cluster.scrub_of(PG).wish, Some(ScrubWish { number: 4, deep: true }));
    for target in [
        ScrubTarget::Pool(name("none")),
        ScrubTarget::Osd(OsdId(9)),
        ScrubTarget::Pgs(vec![PG, PgId { pool: PoolId(9), index: 0 }]),
    ] {
        let refused = cluster.ask(ControlRequest::ScrubStart { target, deep: true });
        assert!(matches!(refused, Err(ControlError::NotFound { .. })), "{refused:?}");
    }
    assert_eq!(cluster.scrub(ScrubTarget::Pgs(vec![]), true), (4, 0), "nothing is nothing");
}

#[test]
fn a_wish_stays_until_a_scrub_that_began_after_it_is_reported() {
    let mut cluster = Cluster::with_pool(3, 3);
    cluster.scrub(ScrubTarget::Pgs(vec![PG]), false);
    cluster.scrub(ScrubTarget::Pgs(vec![PG]), false);
    cluster.scrubbed(1, false).expect("the first");
    assert_eq!(cluster.scrub_of(PG).wish, Some(ScrubWish { number: 2, deep: false }));
    cluster.scrubbed(2, false).expect("the second");
    let done = PgScrub { wish: None, last: Some(report(2, false)), last_deep: None };
    assert_eq!(cluster.scrub_of(PG), done);
    cluster.scrubbed(1, true).expect("late, and said again");
    assert_eq!(cluster.scrub_of(PG), done);
    assert!(cluster.scrubbed(3, false).is_err(), "nobody has asked for it");
}

#[test]
fn a_light_wish_does_not_take_a_deep_one_away() {
    let mut cluster = Cluster::with_pool(3, 3);
    cluster.scrub(ScrubTarget::All, true);
    cluster.scrub(ScrubTarget::All, false);
    assert_eq!(cluster.scrub_of(PG).wish, Some(ScrubWish { number: 2, deep: true }));
    assert!(refusal(cluster.scrubbed(2, false)).contains("deep"));
    cluster.scrubbed(2, true).expect("done");
    let PgScrub { wish, last, last_deep } = cluster.scrub_of(PG);
    assert_eq!((wish, last, last_deep), (None, Some(report(2, true)), Some(report(2, true))));
    cluster.scrub(ScrubTarget::All, false);
    cluster.scrubbed(3, false).expect("done");
    assert_eq!(cluster.scrub_of(PG).last_deep, Some(report(2, true)));
    assert_eq!(cluster.scrub_of(PG).unrepaired_blocks(), 1);
}

#[test]
fn only_the_present_primary_reports() {
    let mut cluster = Cluster::with_pool(3, 3);
    cluster.scrub(ScrubTarget::All, true);
    let PgConfig { pg, epoch, primary, members, .. } = cluster.pg(0);
    let other = members.into_iter().find(|m| Some(*m) != primary).expect("three members");
    let done = |epoch, from| ControlRequest::ScrubDone { pg, epoch, from, report: report(1, true) };
    assert!(matches!(cluster.ask(done(epoch, other)), Err(ControlError::Invalid(_))));
    let primary = primary.expect("somebody leads");
    cluster.down(primary.0);
    assert!(matches!(cluster.ask(done(epoch, primary)), Err(ControlError::WrongEpoch { .. })));
    assert!(cluster.scrub_of(pg).wish.is_some(), "the next primary scrubs it");
}

#[test]
fn what_is_not_done_can_be_withdrawn() {
    let mut cluster = Cluster::with_pool(3, 3);
    cluster.scrub(ScrubTarget::All, true);
    cluster.scrubbed(1, true).expect("done");
    let cancelled = cluster.ask(ControlRequest::ScrubCancel { target: ScrubTarget::All });
    let Ok(ControlReply::Scrub { pgs, .. }) = cancelled else { panic!("{cancelled:?}") };
    assert_eq!(pgs.len(), cluster.state.placement.pgs().len() - 1);
    assert!(cluster.state.view_since(Revision(0)).scrubs.values().all(|s| s.wish.is_none()));
    assert_eq!(cluster.scrub_of(PG).done(), 1);
    let nothing = cluster.ask(ControlRequest::ScrubCancel { target: ScrubTarget::All });
    assert_eq!(nothing, Ok(ControlReply::Scrub { number: 1, pgs: vec![] }));
}

#[test]
fn a_cursor_only_advances_and_ends_with_its_scrub() {
    let mut cluster = Cluster::with_pool(3, 3);
    cluster.scrub(ScrubTarget::Pgs(vec![PG]), true);
    assert_eq!([5, 9, 7].map(|chunk| cluster.scrub_to(1, chunk)), [Some(5), Some(9), Some(9)]);
    assert_eq!(ClusterState::decode(&cluster.state.encode()).as_ref(), Ok(&cluster.state));
    cluster.scrub(ScrubTarget::Pgs(vec![PG]), true);
    assert_eq!([cluster.resumes_at(), cluster.scrub_to(1, 12), cluster.scrub_to(2, 3)], [None, None, Some(3)]);
    cluster.scrubbed(2, true).expect("accepted");
    assert_eq!(cluster.resumes_at(), None);
}

#[test]
fn a_cursor_never_skips_the_copy_of_a_member_that_was_away() {
    let mut cluster = Cluster::with_pool(3, 3);
    let bring_back = |cluster: &mut Cluster, boot| {
        cluster.register(3, boot).expect("registered");
        let primary = cluster.pg(0).primary.expect("active");
        cluster.change(0, primary, PgChange::Add(OsdId(3))).expect("in sync");
    };
    cluster.scrub(ScrubTarget::Pgs(vec![PG]), true);
    cluster.down(3);
    assert_eq!(cluster.scrub_to(1, 9), Some(9));
    bring_back(&mut cluster, 98);
    assert_eq!([cluster.resumes_at(), cluster.scrub_to(1, 5)], [None, Some(5)]);
    cluster.down(3);
    assert_eq!(cluster.scrub_to(1, 9), Some(5));
    bring_back(&mut cluster, 99);
    assert_eq!([cluster.resumes_at(), cluster.scrub_to(1, 6)], [Some(5), Some(6)]);
}
