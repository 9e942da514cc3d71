//! The course of a run: its threads, its last checks, and what it leaves behind.

use crate::cluster::{Cluster, Commands};
use crate::journal::Journal;
use crate::options::{Operation, Options, RunId};
use crate::plan::{Change, Faults, Life};
use crate::report::{Report, Verdict};
use crate::run::{Run, Step, lock};
use crate::stamp::{BLOCK, SECTOR};
use crate::survey::Survey;
use crate::volume::{self, Volume};
use crate::{clean, faults, life, power, protection, refusal};
use ashlar_deploy::DeployError;
use ashlar_history::Value;
use ashlar_types::control::{ControlRequest, VolumeInfo};
use ashlar_types::format_bytes;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const PROGRESS_PERIOD: Duration = Duration::from_secs(30);
const SECTOR_VOLUME_BYTES: u64 = 5 << 20;
/// A deep scrub reads whole pools, so it is left out if others have stored more than this.
const SCRUB_OTHERS_BYTES_MAX: u64 = 16 << 30;
const PLAN_ROUNDS: usize = 5;

/// Fails only before anything was created. Later failures are in the report.
pub fn check(mut options: Options) -> Result<Report, DeployError> {
    let resumed = options.journal.as_deref().map(Journal::open).transpose()?.flatten();
    let id = resumed.as_ref().map_or_else(RunId::draw, |journal| journal.run);
    options.has_outside_faults |= options.journal.is_some();
    let cluster = Cluster::connect(&options.place)?;
    let survey = Survey::take(&cluster, &options, id, resumed.is_some())?;
    check_protection(&cluster, &options, id)?;
    let run = Run::new(id, options, cluster, survey)?;
    let gateways = Vec::from_iter(run.survey.gateways.iter().map(|gateway| gateway.name.as_str())).join(", ");
    run.say(&format!("run {id} with seed {}, through {gateways}", run.options.seed));
    run.survey.notes.iter().for_each(|note| run.say(note));

    let ended = match &run.options.journal {
        Some(path) => power::check(&run, path, resumed),
        None => check_under_faults(&run),
    };
    let is_complete = ended.and(run.flush_history()).is_ok();
    let mut report = lock(&run.report).finish(is_complete, run.seconds());
    let is_kept = report.verdict == Verdict::Failed || (!is_complete && run.options.journal.is_some());
    if is_kept {
        report.notes.push(format!("The run's volumes are kept. Delete them with `ashlar chaos clean {id}`."));
    } else if let Err(error) = remove(&run) {
        report.notes.push(format!("{}.", error.one_line()));
        report.verdict = Verdict::Incomplete;
    }
    Ok(report)
}

/// Lists the first faults and operations of a run, without making them.
pub fn describe_plan(options: &Options) -> Result<Vec<String>, DeployError> {
    let survey = Survey::take(&Cluster::connect(&options.place)?, options, RunId::draw(), false)?;
    let mut faults = Faults::new(options.seed, &survey.targets, &options.faults);
    let mut lines = vec![format!("seed {}", options.seed)];
    lines.extend((0..PLAN_ROUNDS).flat_map(|_| faults.round()).map(|fault| fault.what));
    for life in (1..=PLAN_ROUNDS).map(|number| Life::new(options, number)) {
        let changes = life.changes.iter().map(|change| match change {
            Change::Move { pool } => format!("move to {pool}, "),
            Change::Encrypt => "encrypt, ".to_owned(),
            Change::Rekey => "rekey, ".to_owned(),
            Change::Backup => "back up and restore, ".to_owned(),
        });
        let (size, changes) = (format_bytes(life.bytes), String::from_iter(changes));
        lines.push(format!("{size} in {}: snapshot, {changes}clone, revert, flatten", life.pool));
    }
    lines.extend(survey.notes);
    Ok(lines)
}

/// Names a missing repository or peer before anything is created.
fn check_protection(cluster: &Cluster, options: &Options, id: RunId) -> Result<(), DeployError> {
    let begin = Instant::now();
    let json = |commands: &Commands, line: &str| commands.json(line, &[], &|| begin.elapsed() > options.timeout);
    if options.has_schedules {
        let listed = json(&cluster.commands, &format!("backup list {}", id.name("protected")));
        listed.map_err(|why| refusal(format!("--schedules needs the API's backup repository: {why}")))?;
    }
    if let Some(mirror) = &options.mirror {
        let peers = json(&cluster.commands, "mirror peer list").map_err(refusal)?;
        if !crate::cluster::fields(&peers["peers"], "name").contains(&mirror.peer) {
            return Err(refusal(format!("there is no peer {:?}; see `ashlar mirror peer list`", mirror.peer)));
        }
        json(&Commands::new(&mirror.place), "pool list").map_err(|why| refusal(format!("--mirror-cluster: {why}")))?;
    }
    Ok(())
}

fn remove(run: &Run) -> Result<(), DeployError> {
    clean(&run.options.place, run.id, run.options.timeout)?;
    if let Some(mirror) = &run.options.mirror {
        // The peer moves the replica to its bin.
        clean(&mirror.place, run.id, run.options.timeout)?;
    }
    match &run.options.journal {
        Some(path) => std::fs::remove_file(path).map_err(|source| DeployError::File {
            action: "remove",
            path: path.clone(),
            source,
        }),
        None => Ok(()),
    }
}

fn check_under_faults(run: &Run) -> Step<()> {
    let mut volumes = Vec::new();
    for number in 0..run.options.volumes {
        // The last of several is small, and gets requests that are not aligned to blocks.
        let is_unaligned = number > 0 && number + 1 == run.options.volumes;
        let (bytes, unit) =
            if is_unaligned { (SECTOR_VOLUME_BYTES, SECTOR) } else { (run.options.volume_bytes, BLOCK) };
        let (name, pools) = (run.id.name(&format!("lasting-{}", number + 1)), &run.options.pools);
        volume::create(run, &name, bytes, &format!("--pool {}", pools[number % pools.len()]))?;
        volumes.push(Volume::attach(run, &name, number, unit, &vec![Value::ZERO; bytes as usize / unit])?.lasting());
    }
    under_load(run, &volumes)?;
    scrub(run)
}

fn under_load(run: &Run, volumes: &[Volume<'_>]) -> Step<()> {
    match volumes {
        [] => work(run),
        [first, others @ ..] => first.under_load(run.options.seed ^ others.len() as u64, || under_load(run, others)),
    }
}

/// Each thread records its own failure, which halts the others.
fn work(run: &Run) -> Step<()> {
    let are_faults_over = AtomicBool::new(run.options.faults.is_empty());
    let is_done = || run.is_time_up() && are_faults_over.load(Ordering::Relaxed);
    std::thread::scope(|scope| {
        let mut threads = vec![scope.spawn(|| {
            let mut number = 1;
            while number == 1 || !is_done() {
                life::live(run, &Life::new(&run.options, number))?;
                number += 1;
            }
            Ok(())
        })];
        if !run.options.faults.is_empty() {
            threads.push(scope.spawn(|| {
                faults::inject_until_time_is_up(run).map(|()| are_faults_over.store(true, Ordering::Relaxed))
            }));
        }
        if run.options.has_schedules || run.options.mirror.is_some() {
            threads.push(scope.spawn(|| protection::check_until(run, is_done)));
        }
        let mut shown = Instant::now();
        while !threads.iter().all(|thread| thread.is_finished()) {
            std::thread::sleep(Duration::from_millis(100));
            if shown.elapsed() >= PROGRESS_PERIOD {
                shown = Instant::now();
                let share = (100.0 * run.seconds() / run.options.duration.as_secs_f64()).min(100.0);
                let totals = lock(&run.report).totals();
                run.say(&format!("{share:.0}%: {totals}"));
            }
        }
    });
    faults::wait_for_recovery(run)?;
    run.pause(Duration::ZERO)?;
    run.say("reading every block");
    Ok(())
}

/// Compares the replicas, of which a read sees only one.
pub fn scrub(run: &Run) -> Step<()> {
    if run.options.skipped.contains(&Operation::Scrub) {
        return Ok(());
    }
    let volumes: Vec<VolumeInfo> = run.wait(|| run.cluster.call(ControlRequest::VolumeList))?;
    for pool in &run.options.pools {
        let others = volumes.iter().filter(|it| it.pool_name.as_str() == pool && !run.id.owns(it.name.as_str()));
        if others.map(|volume| volume.size).sum::<u64>() > SCRUB_OTHERS_BYTES_MAX {
            let note =
                format!("Pool {pool} was not scrubbed, because it has other volumes; run `ashlar scrub --deep`.");
            lock(&run.report).notes.push(note);
            continue;
        }
        run.say(&format!("scrubbing pool {pool}"));
        let line = format!("scrub --deep --wait --pool {pool}");
        let found = run.operation("deep scrubs", pool, || {
            run.retry(|_| {
                let ended = run.cluster.commands.run(&line, &[], &run.deadline())?;
                let has_findings = ["mismatches", "bad_blocks"].iter().any(|key| ended.json[key].as_u64() > Some(0));
                if has_findings { Ok(Some(ended.json)) } else { ended.error.map_or(Ok(None), Err) }
            })
        })?;
        if let Some(found) = found {
            let what = format!("a deep scrub of pool {pool} has found damaged or differing replicas");
            return Err(run.fail(what, vec![found.to_string()]));
        }
    }
    Ok(())
}
