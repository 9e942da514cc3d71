//! Power failures at every disk action of random histories, and again during recovery: what was stored is there; of the rest, the log
//! keeps a prefix, whole record by record.

use crate::support::model::{Block, Chunk, Model, Op, check_chunk, check_pg, check_space};
use crate::support::workload::Workload;
use crate::support::{MIB, Rig, config, formatted, formatted_as_released};
use ashlar_osd_core::Bug;
use ashlar_osd_core::store::StoreStats;
use ashlar_osd_core::store::api::{ReadKind, StoreOp};
use ashlar_osd_core::store::fsck::fsck;
use ashlar_osd_core::store::inspect::{InspectWhat, inspect};
use ashlar_sim_disk::SimDisk;
use ashlar_types::rng::Rng;
use ashlar_types::{BlockRange, ChunkId, PgId, Version};

/// A random history with its model after each operation.
struct History {
    rig: Rig,
    workload: Workload,
    /// `models[n]`: after `n` operations.
    models: Vec<Model>,
    /// `ops[n]` makes `models[n + 1]` of `models[n]`.
    ops: Vec<Op>,
    /// Operations known to be stored. All of them are answered in order, but for repairs, which change nothing in the model.
    acknowledged: usize,
    answered: std::collections::BTreeSet<u64>,
    first_token: u64,
}

impl History {
    /// `is_scattered`: single blocks over more index than there is memory for, so that checkpoints carry lone changes.
    fn new(seed: u64, volatile_cache: bool, is_scattered: bool) -> History {
        History::of(Workload::new(seed), seed, volatile_cache, is_scattered)
    }

    fn of(mut workload: Workload, seed: u64, volatile_cache: bool, is_scattered: bool) -> History {
        let mut config = workload.configure(config(8 * MIB, MIB / 4, volatile_cache), seed);
        config.write_through = seed.is_multiple_of(2);
        if is_scattered {
            config.index_cache_bytes = 2 * 4096;
        }
        workload.upgrades = seed % 3 == 1;
        let disk = if workload.upgrades { formatted_as_released(&config) } else { formatted(&config) };
        let rig = Rig::mount(config, disk, seed);
        (workload.blocks_max, workload.chunks) = if is_scattered { (1, 12) } else { (6, workload.chunks) };
        let first_token = rig.next_token;
        History {
            rig,
            workload,
            models: vec![Model::default()],
            ops: Vec::new(),
            acknowledged: 0,
            answered: Default::default(),
            first_token,
        }
    }

    /// Of erasure-coded PGs; in each second one they split.
    fn coded(seed: u64) -> History {
        let mut history = History::new(seed, seed % 5 != 2, seed % 4 < 2);
        history.workload.row_blocks = Workload::coded(seed).row_blocks;
        if seed % 2 == 1 {
            (history.workload.pgs, history.workload.pgs_max) = (1, 4);
        }
        history
    }

    fn submit(&mut self) {
        let mut model = self.models.last().expect("never empty").clone();
        let op = self.workload.next(&model);
        model.apply(&op);
        self.models.push(model);
        self.ops.push(op.clone());
        self.rig.submit_some_lazily(op.op);
    }

    fn take_answers(&mut self) {
        self.answered.extend(self.rig.stored.drain(..).map(|t| t.0 - self.first_token));
        while self.answered.contains(&(self.acknowledged as u64)) {
            self.acknowledged += 1;
        }
    }
}

/// What a crash may leave is what the model was after some number of operations, at least those that were acknowledged. Chunks whose push
/// was found incomplete may be further back, and so may those of which it took back a merge.
///
/// `had_crash`: an earlier recovery may have found that, and written it down, before it was cut short itself.
fn check_recovered(rig: &mut Rig, history: &History, had_crash: bool) -> Result<usize, String> {
    let History { models, acknowledged, .. } = history;
    let acknowledged = *acknowledged;
    rig.store.assert_invariants();
    let report = rig.mounted.clone().expect("it is mounted");
    if report.damaged || report.findings.iter().any(|finding| finding.contains("space map")) {
        return Err(format!("damage is reported: {:?}", report.findings));
    }
    let has_undone = report.findings.iter().any(|f| f.contains("undone"));
    let mut why = String::new();
    for is_lenient in [false, true] {
        if is_lenient && !has_undone && !had_crash {
            continue;
        }
        for reached in (acknowledged..models.len()).rev() {
            match check_against(rig, history, reached, is_lenient) {
                Ok(()) => return Ok(reached),
                Err(error) => why = format!("{reached}: {error}\n{why}"),
            }
        }
    }
    Err(format!("after {acknowledged} acknowledged of {}: {why}", models.len() - 1))
}

fn check_against(rig: &mut Rig, history: &History, reached: usize, has_undone: bool) -> Result<(), String> {
    let History { models, acknowledged, .. } = history;
    let acknowledged = *acknowledged;
    let model = &models[reached];
    let pgs: Vec<PgId> = rig.store.pgs().chain(model.pgs.keys().copied()).collect();
    if !has_undone {
        for pg in &pgs {
            check_pg(rig, *pg, model.pgs.get(pg).unwrap_or(&Default::default()))?;
        }
    }
    let undone = if has_undone { without_pushes(history, reached) } else { vec![] };
    let durable = &models[acknowledged];
    // What the acknowledged state has in its committed blocks is durable; later data may not have arrived.
    let may_be_bad = |pg: PgId, part: ChunkId, block: u16, now: &Block| {
        let then = durable.pgs.get(&pg).and_then(|p| p.chunks.get(&part.owner()));
        then.and_then(|c| c.part(part).get(&block)) != Some(now)
            && !then.is_some_and(|c| c.prepared.iter().any(|p| p.tags.iter().any(|t| Some(*t) == now.tag)))
    };
    for pg in pgs {
        let Some(expected) = model.pgs.get(&pg) else { continue };
        for (chunk, entry) in &expected.chunks {
            if !has_undone {
                check_chunk(rig, pg, *chunk, entry, &may_be_bad)?;
                continue;
            }
            let of =
                |m: &Model| m.pgs.get(&pg).and_then(|p| p.chunks.get(chunk)).map(|c| (**c).clone()).unwrap_or_default();
            let candidates: Vec<Chunk> = models[acknowledged..=reached].iter().rev().chain(&undone).map(of).collect();
            let fits = candidates.iter().any(|c| {
                let versions = rig.store.versions(pg, *chunk);
                versions.newest == c.newest() && check_chunk(rig, pg, *chunk, c, &may_be_bad).is_ok()
            });
            if !fits {
                return Err(format!("{pg} {chunk} is as it never was"));
            }
        }
    }
    Ok(())
}

/// What the models would be after what was not acknowledged, up to `reached`, if some of the pushes among that had never come: a push that is undone
/// takes no merge back.
fn without_pushes(history: &History, reached: usize) -> Vec<Model> {
    const PUSHES_MAX: u32 = 5;
    let History { models, ops, acknowledged, .. } = history;
    let ops = &ops[*acknowledged..reached];
    let is_push = |op: &Op| matches!(op.op, StoreOp::Push { .. });
    let pushes = (ops.iter().filter(|op| is_push(op)).count() as u32).min(PUSHES_MAX);
    let mut found = Vec::new();
    for skipped in 1..1u32 << pushes {
        let mut model = models[*acknowledged].clone();
        let mut nth = 0;
        for op in ops {
            if is_push(op) {
                nth += 1;
            }
            if !is_push(op) || nth > PUSHES_MAX || skipped & 1 << (nth - 1) == 0 {
                model.apply(op);
            }
            found.push(model.clone());
        }
    }
    found
}

/// Crashes a copy of the disk now, mounts it, maybe crashing again on the way, and checks.
fn crash_and_check(history: &History, rng: &mut Rng, disk: &SimDisk, by_power: bool) -> Result<usize, String> {
    let mut disk = disk.clone();
    if by_power {
        disk.crash(rng)
    } else {
        disk.kill(rng)
    }
    let mut rig = Rig::new(history.rig.config.clone(), disk, rng.next_u64());
    rig.poll();
    let had_crash = rng.one_in(3);
    if had_crash {
        for _ in 0..rng.below(if history.workload.is_hybrid { 80 } else { 30 }) {
            rig.step();
        }
        rig.disk.crash(rng);
        rig = Rig::new(rig.config, rig.disk, rng.next_u64());
    }
    rig.run();
    if rig.mounted.is_none() {
        return Err(format!("mount: {:?}", rig.failed));
    }
    // Without the data: this workload commits before it hears that the data is stored.
    let fsck = fsck(&mut rig.disk.reader(), false);
    if !fsck.is_clean() {
        return Err(format!("fsck: {fsck}"));
    }
    // What was told once must be told again: the power may fail between mount and the next write.
    let reached = check_recovered(&mut rig, history, had_crash)?;
    let has_undone = rig.mounted.as_ref().is_some_and(|r| r.findings.iter().any(|f| f.contains("undone")));
    if rng.one_in(2) {
        rig.disk.crash(rng);
        let mut again = Rig::new(rig.config.clone(), rig.disk.clone(), rng.next_u64());
        again.run();
        if again.mounted.is_none() {
            return Err(format!("second mount: {:?}", again.failed));
        }
        let same = check_recovered(&mut again, history, had_crash || has_undone)?;
        if same != reached && !had_crash && !has_undone {
            return Err(format!("a second failure turned {reached} operations into {same}"));
        }
        rig = again;
    }
    if history.workload.row_blocks.is_some() {
        check_good_writes(&mut rig)?;
        check_space(&mut rig)?;
    }
    Ok(reached)
}

/// EC4 counts on what a mount says of an undecided write's data. That of an erasure-coded one can be read only when it is committed.
fn check_good_writes(rig: &mut Rig) -> Result<(), String> {
    for pg in rig.store.pgs().collect::<Vec<_>>() {
        for (chunk, _) in rig.store.chunks(pg, None, usize::MAX) {
            let good = rig.store.prepared_of(pg, chunk).take_while(|p| p.data_good && !p.write.change.is_merge());
            let good: Vec<Version> = good.map(|p| p.write.version).collect();
            let Some(last) = good.last() else { continue };
            rig.store.commit(pg, &[(chunk, *last)]);
            for part in [chunk, chunk.shards()] {
                let outcome = rig.read(pg, part, BlockRange::WHOLE, ReadKind::Verify);
                if let Some(block) = outcome.bad.iter().find(|block| good.contains(&outcome.state(**block).stamp)) {
                    return Err(format!("{pg} {part} block {}: said to be good, is bad", block.0));
                }
            }
        }
    }
    Ok(())
}

/// Crashes of a history, and those among them after which a checkpoint had lone changes.
#[derive(Debug, Default)]
struct Crashes {
    all: u64,
    with_lone_changes: u64,
    /// What the whole history did.
    relabelled_chunks: u64,
    rewritten_bytes: u64,
}

fn run(seed: u64, operations: usize, volatile_cache: bool) -> Result<u64, String> {
    let history = History::new(seed, volatile_cache, false);
    run_history(history, seed, operations).map(|crashes| crashes.all)
}

/// Runs a history, failing at every action; the first thing that is wrong.
fn run_history(mut history: History, seed: u64, operations: usize) -> Result<Crashes, String> {
    let mut rng = Rng::new(seed + 1_000_000);
    let mut crashes = Crashes::default();
    while history.models.len() <= operations {
        for _ in 0..rng.below(4) {
            history.submit();
        }
        if rng.one_in(8) {
            history.rig.store.settle();
        }
        if rng.one_in(8) {
            history.rig.store.trim();
        }
        if rng.one_in(8) {
            if rng.one_in(4) {
                history.rig.store.reclaim();
            } else {
                history.rig.store.tidy();
            }
        }
        if history.workload.has_many_merges && rng.one_in(3) {
            history.rig.rewrite_some();
        }
        history.rig.poll();
        for _ in 0..1 + rng.below(if history.workload.is_hybrid { 20 } else { 10 }) {
            history.take_answers();
            let by_power = !rng.one_in(5);
            let disk = history.rig.disk.clone();
            crash_and_check(&history, &mut rng, &disk, by_power)
                .map_err(|e| format!("seed {seed}, action {}: {e}", history.rig.actions))?;
            crashes.all += 1;
            crashes.with_lone_changes += u64::from(has_change_pages(&disk));
            if !history.rig.step() {
                break;
            }
        }
        assert_eq!(history.rig.failed, None, "seed {seed}");
    }
    let StoreStats { relabelled_chunks, rewritten_bytes, .. } = history.rig.store.stats();
    Ok(Crashes { relabelled_chunks, rewritten_bytes, ..crashes })
}

#[test]
fn what_was_stored_survives_a_power_failure_at_any_disk_action() {
    let mut crashes = 0;
    for seed in 0..6 {
        crashes += run(seed, 120, seed % 3 != 2).unwrap_or_else(|e| panic!("{e}"));
    }
    assert!(crashes > 1000, "{crashes}");
}

fn has_change_pages(disk: &SimDisk) -> bool {
    let checkpoint = inspect(&mut disk.reader(), InspectWhat::Checkpoint);
    checkpoint.items.iter().any(|item| item.title.starts_with("change page"))
}

#[test]
fn lone_changes_survive_a_power_failure_at_any_disk_action() {
    let mut crashes = Crashes::default();
    for seed in 100..106 {
        let history = History::new(seed, seed % 3 != 2, true);
        let more = run_history(history, seed, 200).unwrap_or_else(|e| panic!("{e}"));
        crashes.all += more.all;
        crashes.with_lone_changes += more.with_lone_changes;
    }
    assert!(crashes.all > 1000 && crashes.with_lone_changes > 300, "{crashes:?}");
}

#[test]
fn splits_survive_a_power_failure_at_any_disk_action() {
    for seed in 200..212 {
        let mut history = History::new(seed, seed % 3 != 2, seed % 4 < 2);
        (history.workload.pgs, history.workload.pgs_max) = (1, 8);
        run_history(history, seed, 100).unwrap_or_else(|e| panic!("{e}"));
    }
}

/// A history with rewrites, and with merges into chunks that do not exist yet.
fn run_merges(seed: u64) -> Result<Crashes, String> {
    let mut history: History = if seed % 4 == 3 { History::coded(seed) } else { History::new(seed, true, false) };
    (history.workload.pgs, history.workload.chunks, history.workload.has_many_merges) = (1, 8, true);
    run_history(history, seed, 150)
}

#[test]
fn relabelling_and_rewriting_survive_a_power_failure_at_any_disk_action() {
    let all: Vec<Crashes> = (400..406).map(|seed| run_merges(seed).unwrap_or_else(|e| panic!("{e}"))).collect();
    let (relabelled, rewritten) = all.iter().fold((0, 0), |(a, b), c| (a + c.relabelled_chunks, b + c.rewritten_bytes));
    assert!(relabelled >= 5 && rewritten > 100 * 4096, "{all:?}");
}

#[test]
fn erasure_coded_chunks_survive_a_power_failure_at_any_disk_action() {
    let mut crashes = Crashes::default();
    for seed in 300..304 {
        let more = run_history(History::coded(seed), seed, 130).unwrap_or_else(|e| panic!("{e}"));
        crashes.all += more.all;
        crashes.with_lone_changes += more.with_lone_changes;
    }
    assert!(crashes.all > 500 && crashes.with_lone_changes > 0, "{crashes:?}");
}

/// For .ci/long: --ignored.
#[test]
#[ignore = "the same for more seeds and longer histories: some minutes"]
fn erasure_coded_chunks_survive_a_power_failure_over_many_seeds() {
    for seed in 2000..2040 {
        run_history(History::coded(seed), seed, 200).unwrap_or_else(|e| panic!("{e}"));
    }
}

/// For .ci/long: --ignored.
#[test]
#[ignore = "the same for more seeds and longer histories: some minutes"]
fn what_was_stored_survives_a_power_failure_over_many_seeds() {
    for seed in 1000..1020 {
        run(seed, 250, seed % 3 != 2).unwrap_or_else(|e| panic!("{e}"));
        let scattered = History::new(seed, seed % 3 != 2, true);
        run_history(scattered, seed, 400).unwrap_or_else(|e| panic!("{e}"));
    }
}

fn run_hybrid(seed: u64, operations: usize) -> Result<u64, String> {
    let mut history = History::of(Workload::hybrid(seed), seed, seed % 7 != 5, seed % 4 == 2);
    history.workload.has_many_merges = seed.is_multiple_of(3);
    run_history(history, seed, operations).map(|crashes| crashes.all)
}

#[test]
fn a_hybrid_store_survives_a_power_failure_at_any_action_of_either_device() {
    let crashes: u64 = (0..5).map(|seed| run_hybrid(seed, 100).unwrap_or_else(|e| panic!("{e}"))).sum();
    assert!(crashes > 1000, "{crashes}");
}

#[test]
#[ignore = "the same for more seeds and longer histories: some minutes"]
fn a_hybrid_store_survives_a_power_failure_over_many_seeds() {
    for seed in 3000..3020 {
        run_hybrid(seed, 200).unwrap_or_else(|e| panic!("{e}"));
    }
}

#[test]
fn a_store_that_answers_before_the_flush_is_found_out() {
    Bug::AckBeforeFlush.plant();
    assert!((0..3).any(|seed| run(seed, 60, true).is_err()));
}

#[test]
fn a_store_that_never_flushes_is_found_out() {
    Bug::NoFlush.plant();
    assert!((0..3).any(|seed| run(seed, 60, true).is_err()));
}

#[test]
fn the_bugs_that_are_planted_in_format_2_are_found_out() {
    use Bug::{FencesMissingFromTable, FreesMissingFromSpaceMap, MergeDuringRewrite, RelabelKeepsStamps};
    for bug in [FreesMissingFromSpaceMap, FencesMissingFromTable, RelabelKeepsStamps, MergeDuringRewrite] {
        bug.plant();
        // The store's own assertions count as finding it, too.
        let passes = |seed| std::panic::catch_unwind(|| run_merges(seed).is_ok()).unwrap_or(false);
        assert!(!(400..440).all(passes), "{bug:?}");
    }
}
