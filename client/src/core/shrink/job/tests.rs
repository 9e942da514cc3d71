use super::*;
use ashlar_types::control::AttachGrant;
use ashlar_types::{
    AttachmentId, BlockOp, Extent, Generation, LayerId, Name, PoolId, Revision, StackRevision, VolumeId,
};

const MIB: u64 = 1 << 20;
const DISK: SessionId = SessionId(11);

/// The metadata service and the disk in one: answers what is asked, and keeps what was done.
struct Rig {
    job: ShrinkJob,
    /// What the metadata service says that the volume has.
    size: u64,
    /// Where the disk has data.
    data: Option<u64>,
    done: Vec<String>,
}

fn grant(size: u64) -> ControlReply {
    ControlReply::Opened(AttachGrant {
        volume: VolumeId(3),
        first_id: VolumeId(3),
        name: Name::new("disk").expect("a good name").into(),
        attachment: AttachmentId(5),
        generation: Generation(1),
        session: DISK,
        pool: PoolId(1),
        placement_key: 1,
        stack_revision: StackRevision(1),
        layers: vec![LayerId(1)],
        size,
        sector_size: Default::default(),
        read_only: false,
        shared: false,
        base: None,
        capability: None,
        terms: Box::default(),
    })
}

impl Rig {
    fn new(end: u64, size: u64, data: Option<u64>, force: bool) -> (Rig, Vec<ShrinkJobAction>) {
        let mut actions = Vec::new();
        let shrink = Shrink { size: end, force, attachment: AttachmentId(5), session: SessionId(99), failed: false };
        let disk = Name::new("disk").expect("a good name").into();
        let job = ShrinkJob::new(JobId(1), shrink, disk, DISK, &mut actions);
        (Rig { job, size, data, done: Vec::new() }, actions)
    }

    fn answer(&mut self, request: &ControlRequest) -> Option<Result<ControlReply, ControlError>> {
        Some(Ok(match request {
            ControlRequest::SessionGrant { session: DISK, .. } => grant(self.size),
            ControlRequest::ShrinkEnd { disk: DISK, refusal, .. } => {
                self.done.push(format!("ends {refusal:?}"));
                if refusal.is_none() {
                    self.size = self.job.shrink.size;
                }
                ControlReply::Done { revision: Revision(1) }
            }
            other => panic!("it doesn't ask {other:?}"),
        }))
    }

    fn run(&mut self, mut actions: Vec<ShrinkJobAction>) {
        while !actions.is_empty() {
            for action in std::mem::take(&mut actions) {
                match action {
                    ShrinkJobAction::Ask { request, .. } => {
                        let answer = self.answer(&request);
                        self.job.on_answer(answer, &mut actions);
                    }
                    ShrinkJobAction::Resize(size) => self.done.push(format!("has {size}")),
                    ShrinkJobAction::Disk(ShrinkAction::Hold(end)) => {
                        self.done.push(format!("holds {end}"));
                        self.job.on_held(&mut actions);
                    }
                    ShrinkJobAction::Disk(ShrinkAction::Submit(op)) => {
                        let reply = self.disk(&op);
                        self.job.on_done(Ok(reply), &mut actions);
                    }
                    ShrinkJobAction::Release(size) => self.done.push(format!("serves {size}")),
                }
            }
        }
    }

    fn disk(&mut self, op: &BlockOp) -> BlockReply {
        match op {
            BlockOp::Extents { offset, len } => {
                let at = self.data.filter(|at| (*offset..offset + len).contains(at)).unwrap_or(offset + len);
                let extent = |len, zero: bool| Extent { len, allocated: !zero, zero };
                let extents = [extent(at - offset, true), extent(offset + len - at, false)];
                BlockReply::Extents(extents.into_iter().filter(|extent| extent.len > 0).collect())
            }
            BlockOp::Discard { offset, len } => {
                self.done.push(format!("discards {offset}+{len}"));
                BlockReply::Done
            }
            _ => BlockReply::Done,
        }
    }
}

/// Somebody who shared the volume has heard of the extension, has used it, and is gone.
#[test]
fn what_others_have_written_behind_the_size_that_a_session_knows_is_cleared() {
    let (mut rig, first) = Rig::new(MIB, 4 * MIB, Some(3 * MIB), true);
    rig.run(first);
    let (end, all) = (MIB, 4 * MIB);
    let discards = format!("discards {}+{MIB}", 3 * MIB);
    let expected =
        [format!("has {all}"), format!("holds {end}"), discards, "ends None".to_owned(), format!("serves {end}")];
    assert_eq!(rig.done, expected);
    assert!(rig.job.is_over() && !rig.job.is_lost());
}

#[test]
fn clients_go_on_before_a_refusal_is_told() {
    let (mut rig, first) = Rig::new(MIB, 2 * MIB, Some(MIB), false);
    rig.run(first);
    let [.., serves, ends] = &rig.done[..] else { panic!("{:?}", rig.done) };
    assert_eq!(*serves, format!("serves {}", 2 * MIB));
    assert!(ends.contains("ends Some(\"volume disk has data beyond"), "{ends}");
}

/// The answer to the commit is lost: the hold stays until the size is known.
#[test]
fn the_hold_ends_only_with_a_size() {
    let (mut rig, first) = Rig::new(MIB, 2 * MIB, None, true);
    let mut actions = Vec::new();
    let [ShrinkJobAction::Ask { .. }] = first[..] else { panic!("{first:?}") };
    rig.job.on_answer(Some(Ok(grant(2 * MIB))), &mut actions);
    actions.clear();
    rig.job.on_held(&mut actions);
    while let Some(ShrinkJobAction::Disk(ShrinkAction::Submit(op))) = actions.pop() {
        let reply = rig.disk(&op);
        rig.job.on_done(Ok(reply), &mut actions);
    }
    // Taken out above: how it ended was to be told.
    for _ in 0..3 {
        rig.job.on_answer(None, &mut actions);
        let ends = |action: &ShrinkJobAction| {
            matches!(action, ShrinkJobAction::Ask { request: ControlRequest::ShrinkEnd { .. }, is_again: true })
        };
        assert!(actions.len() == 1 && ends(&actions[0]), "{actions:?}");
        actions.clear();
    }
    let unknown = || Some(Err(ControlError::NotFound { what: "worker".to_owned(), name: "job.1".to_owned() }));
    rig.job.on_answer(unknown(), &mut actions);
    rig.job.on_answer(None, &mut actions);
    assert!(!actions.iter().any(|action| matches!(action, ShrinkJobAction::Release(_))), "{actions:?}");
    actions.clear();
    rig.job.on_answer(Some(Ok(grant(MIB))), &mut actions);
    assert!(matches!(actions[..], [ShrinkJobAction::Release(MIB)]) && rig.job.is_over(), "{actions:?}");
}
