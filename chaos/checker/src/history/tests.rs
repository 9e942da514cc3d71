use super::*;
use ashlar_types::rng::Rng;

/// A history whose clock advances by one at each step.
struct Script {
    history: History,
    now: u64,
}

impl Script {
    fn new(blocks: usize) -> Script {
        Script { history: History::new(&vec![Value::ZERO; blocks], vec!["g".to_owned()]), now: 0 }
    }

    fn tick(&mut self) -> u64 {
        self.now += 1;
        self.now
    }

    fn begin(&mut self, range: Range<usize>, written: Option<u64>) -> u64 {
        let invoked = self.tick();
        self.history.begin(range, written.map(Value), invoked);
        invoked
    }

    fn write(&mut self, range: Range<usize>, value: u64, is_acknowledged: bool) {
        let invoked = self.begin(range.clone(), Some(value));
        let acknowledged = is_acknowledged.then(|| self.tick());
        self.history.end_write(range, Value(value), 0, invoked, acknowledged);
    }

    fn reads(&mut self, block: usize, value: u64) -> bool {
        let span = self.begin(block..block + 1, None)..self.tick();
        self.history.end_read(block, &[Value(value)], 0, span).is_ok()
    }

    fn mark(&mut self) -> u64 {
        let at = self.tick();
        self.history.mark(at);
        at
    }

    fn is_copy(&self, image: [u64; 4], span: Range<u64>) -> bool {
        self.history.check_copy(&image.map(Value), span).is_ok()
    }
}

#[test]
fn a_lost_write_is_found_also_after_its_history_was_forgotten() {
    for is_read_between in [false, true] {
        let mut script = Script::new(1);
        script.write(0..1, 1, true);
        script.write(0..1, 2, true);
        assert!(!is_read_between || script.reads(0, 2));
        assert!(!script.reads(0, 1));
    }
}

#[test]
fn a_stale_read_beside_a_write_in_flight_is_found() {
    let mut script = Script::new(1);
    let invoked = script.begin(0..1, Some(1));
    assert!(script.reads(0, 1) && script.reads(0, 0), "nothing is decided while the write is in flight");
    let acknowledged = Some(script.tick());
    script.history.end_write(0..1, Value(1), 0, invoked, acknowledged);
    assert!(!script.reads(0, 1));
}

#[test]
fn a_write_with_an_unknown_outcome_takes_effect_at_most_once_and_not_too_late() {
    let after = |nanos: u64| {
        let mut script = Script::new(1);
        script.write(0..1, 1, false);
        script.write(0..1, 2, true);
        script.now += nanos;
        assert!(script.reads(0, 2));
        script
    };
    assert!(!after(UNANSWERED_NANOS).reads(0, 1));
    let mut script = after(0);
    assert!(script.reads(0, 1));
    script.write(0..1, 3, true);
    assert!(script.reads(0, 3) && !script.reads(0, 1));
}

#[test]
fn a_copy_must_be_the_volume_at_one_moment_of_its_time() {
    let mut script = Script::new(4);
    let mut marks = vec![script.mark()];
    for (range, value) in [(0..1, 1), (1..3, 2), (3..4, 3), (0..1, 0)] {
        script.write(range, value, true);
        marks.push(script.mark());
    }
    let whole = marks[0]..script.tick();
    for image in [[0, 0, 0, 0], [1, 0, 0, 0], [1, 0, 2, 0], [1, 2, 0, 0], [1, 2, 2, 3], [0, 2, 2, 3]] {
        assert!(script.is_copy(image, whole.clone()), "{image:?}");
    }
    for image in [[0, 2, 2, 0], [1, 0, 2, 3], [1, 2, 2, 9], [2, 2, 2, 3]] {
        assert!(!script.is_copy(image, whole.clone()), "{image:?}");
    }
    assert!(script.is_copy([1, 2, 2, 0], marks[2]..marks[3]));
    assert!(!script.is_copy([1, 2, 0, 0], marks[2]..marks[3]) && !script.is_copy([0, 2, 2, 3], marks[2]..marks[3]));
    assert!(script.history.check_copy(&[Value::ZERO; 3], whole).is_err());
}

/// Clients take turns at random to begin a request, to let it take effect, and to end it.
#[test]
fn a_correct_disk_passes_a_long_run_in_bounded_memory() {
    struct Request {
        block: usize,
        invoked: u64,
        written: Option<u64>,
        result: Option<u64>,
    }
    let (mut script, mut disk, mut rng) = (Script::new(4), [0; 4], Rng::new(1));
    let mut clients: [Option<Request>; 3] = [None, None, None];
    let (mut mark, mut snapshot, mut most) = (script.mark(), disk, 0);
    for step in 1..200_000 {
        script.now += 1_000_000_000;
        let client = &mut clients[rng.index(3)];
        *client = match client.take() {
            None => {
                let (block, written) = (rng.index(4), rng.one_in(2).then(|| if rng.one_in(8) { 0 } else { step }));
                Some(Request { block, invoked: script.begin(block..block + 1, written), written, result: None })
            }
            Some(request @ Request { result: None, .. }) => {
                disk[request.block] = request.written.unwrap_or(disk[request.block]);
                Some(Request { result: Some(disk[request.block]), ..request })
            }
            Some(Request { block, invoked, written, result: Some(value) }) => {
                let (now, history) = (script.tick(), &mut script.history);
                let acknowledged = (!rng.one_in(50)).then_some(now);
                match written {
                    Some(_) => history.end_write(block..block + 1, Value(value), 0, invoked, acknowledged),
                    None => history.end_read(block, &[Value(value)], 0, invoked..now).unwrap(),
                }
                None
            }
        };
        if step % 100 == 30 {
            snapshot = disk;
        } else if step % 100 == 0 {
            let span = mark..script.tick();
            assert!(script.is_copy(snapshot, span));
            script.history.unmark(mark);
            mark = script.mark();
        }
        most = script.history.blocks.iter().map(|it| it.requests.len() + it.writes.count()).fold(most, usize::max);
    }
    assert!(most < 100 && script.history.undecided == 0, "a block kept {most} requests");
}
