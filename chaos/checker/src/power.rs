//! `--power-cut`: writes until the operator pulls a plug, and then looks for every acknowledged write.

use crate::disk::Disk;
use crate::journal::Journal;
use crate::nbd::Nbd;
use crate::report::Verdict;
use crate::run::{Run, Step, lock};
use crate::stamp::BLOCK;
use crate::{course, volume};
use ashlar_types::control::{ControlRequest, ServiceStatus};
use ashlar_types::history::Rollback;
use ashlar_types::monitoring::MonitorStatus;
use ashlar_types::rng::Rng;
use ashlar_types::{BootId, OsdId};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

const WRITERS: usize = 8;
/// The disks' caches should hold recent writes when the plug is pulled.
const WRITES_BEFORE: u64 = 1000;
const POLL_PERIOD: Duration = Duration::from_millis(500);
const REMINDER_PERIOD: Duration = Duration::from_secs(30);
/// A leader that has just started still lists the OSDs as they were before the cut.
const SETTLE_TIME: Duration = Duration::from_secs(30);
const EVIDENCE_BLOCKS: usize = 16;
const ADVICE: &str = "Data that is lost or unreadable after a power cut points to a disk or controller that confirms \
                      flushes without carrying them out. Turn off its volatile write cache, or replace it.";

type Boots = BTreeMap<OsdId, BootId>;

/// With a `resumed` journal, it only verifies the volume.
pub fn check(run: &Run, path: &Path, resumed: Option<Journal>) -> Step<()> {
    let name = run.id.name("power");
    if let Some(journal) = resumed {
        run.say(&format!("checking the volume against the existing journal {}", path.display()));
        if run.wait(|| run.listed("volume list", &name))?.is_null() {
            return Err(run.give_up(format!(
                "the journal's volume {name} does not exist. If this is the same cluster, and nobody has deleted the \
                 volume, the metadata nodes have lost writes; otherwise, name a new journal"
            )));
        }
        lock(&run.report).notes.push("This run has only verified the journal of an earlier one.".to_owned());
        return watching_for_rollbacks(run, || {
            let options = run.survey.gateways[0].attach_options();
            run.insist(&format!("volume attach {name} {options} --force"), || Ok(false))?;
            with_advice(run, || compare(run, &name, &journal).and_then(|()| course::scrub(run)))
        });
    }
    let journal = Journal::create(path, run.id, run.options.volume_bytes as usize / BLOCK);
    let journal = journal.map_err(|error| run.give_up(format!("cannot create {}: {error}", path.display())))?;
    volume::create(run, &name, run.options.volume_bytes, &format!("--pool {}", run.options.pools[0]))?;
    volume::attach(run, &name, &[0])?;
    let before = run.wait(|| boots(run))?;
    let sign = write_until_cut(run, &name, &journal, &before)?;
    journal.sync().map_err(|error| run.give_up(format!("cannot write the journal: {error}")))?;
    lock(&run.report).begin_fault("power".to_owned(), "power cut".to_owned(), run.seconds(), true);
    run.say(&format!("{sign}. RESTORE THE POWER, and wait for the hosts to start."));
    watching_for_rollbacks(run, || {
        wait_for_return(run, &before)?;
        let restarted = count_restarts(run, &before)?;
        with_advice(run, || compare(run, &name, &journal))?;
        if restarted == 0 {
            return Err(run.give_up(format!("{sign}, but no OSD has restarted, so no disk was tested")));
        }
        with_advice(run, || course::scrub(run))
    })
}

/// Also ends the fault in the report.
fn count_restarts(run: &Run, before: &Boots) -> Step<usize> {
    let after = run.wait(|| boots(run))?;
    let restarted = before.iter().filter(|(osd, boot)| after.get(osd) != Some(boot)).count();
    let mut report = lock(&run.report);
    let begin = report.faults[0].begin;
    report.time_fault(begin, run.seconds() - begin);
    report.end_fault(run.seconds());
    report.notes.push(format!("{restarted} of {} OSDs have restarted. Only their disks were tested.", before.len()));
    Ok(restarted)
}

/// The cluster may notice by itself that a disk has gone back in time. It then refuses to serve that data, so `work`
/// would only time out.
fn watching_for_rollbacks(run: &Run, work: impl FnOnce() -> Step<()> + Send) -> Step<()> {
    let ended = std::thread::scope(|scope| {
        let worker = scope.spawn(work);
        while !worker.is_finished() && run.pause(POLL_PERIOD).is_ok() {
            let status: Result<ServiceStatus, _> = run.cluster.call(ControlRequest::ServiceStatus);
            let rollbacks = status.map(|status| status.rollbacks).unwrap_or_default();
            let causes =
                Vec::from_iter(rollbacks.iter().filter(|it| **it != Rollback::Unconfirmed).map(Rollback::cause));
            if !causes.is_empty() {
                let what = "disks have lost acknowledged writes, and the cluster refuses them; see `ashlar health`";
                return with_advice(run, || Err(run.fail(what.to_owned(), causes)));
            }
        }
        worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    note_disk_errors(run);
    ended
}

/// Good replicas hide what a single disk has lost. Its errors prove nothing, since the cut itself can cause some.
fn note_disk_errors(run: &Run) {
    let Ok(MonitorStatus { media, .. }) = run.cluster.call(ControlRequest::MonitorStatus) else { return };
    let failing = media.iter().filter(|(_, errors)| errors.counts.io_errors > 0);
    let osds = Vec::from_iter(failing.map(|(osd, _)| osd.to_string())).join(", ");
    if !osds.is_empty() {
        lock(&run.report).notes.push(format!(
            "These OSDs report disk errors: {osds}. If one has logged that its log is damaged, its disk has lost flushed \
             writes."
        ));
    }
}

/// Of the OSDs that are up.
fn boots(run: &Run) -> Result<Boots, String> {
    Ok(run.cluster.view()?.osds.values().filter(|osd| osd.up).map(|osd| (osd.id, osd.boot)).collect())
}

/// Returns the first sign of the cut.
fn write_until_cut(run: &Run, name: &str, journal: &Journal, before: &Boots) -> Step<String> {
    let (is_cut, acknowledged) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let (is_cut, acknowledged) = (&is_cut, &acknowledged);
        let start = |writer| scope.spawn(move || write(run, name, journal, writer, is_cut, acknowledged));
        let writers: Vec<_> = (0..WRITERS).map(start).collect();
        let watch = || {
            let mut is_ready = false;
            loop {
                run.pause(POLL_PERIOD)?;
                match boots(run) {
                    Err(_) => return Ok("The metadata service has stopped answering"),
                    Ok(now) if before.iter().any(|(osd, boot)| now.get(osd) != Some(boot)) => {
                        return Ok("An OSD is down");
                    }
                    Ok(_) if writers.iter().any(|it| it.is_finished()) => return Ok("The gateway has stopped serving"),
                    Ok(_) if run.is_time_up() => return Err(run.give_up("no power cut came within --duration".into())),
                    Ok(_) => {}
                }
                if !is_ready && acknowledged.load(Ordering::Relaxed) >= WRITES_BEFORE {
                    is_ready = true;
                    run.say("PULL THE PLUG NOW, of all storage hosts at the same time.");
                }
            }
        };
        let sign = watch();
        is_cut.store(true, Ordering::Relaxed);
        sign.map(str::to_owned)
    })
}

/// Each block has one writer, whose numbers rise. It ends at its first error, so no write is ever sent twice.
fn write(
    run: &Run,
    name: &str,
    journal: &Journal,
    writer: usize,
    is_cut: &AtomicBool,
    count: &AtomicU64,
) -> Option<()> {
    let (mut rng, cancel) = (Rng::new(run.options.seed).fork(writer as u64), || is_cut.load(Ordering::Relaxed));
    let mut nbd = Nbd::connect(&run.survey.gateways[0].address, name, &cancel).ok()?;
    while !cancel() {
        let (block, value, mut data) =
            (rng.index(journal.blocks / WRITERS) * WRITERS + writer, run.next_value(), Vec::new());
        run.stamps.append(&mut data, BLOCK, block as u64, value);
        let begin = run.now();
        nbd.write((block * BLOCK) as u64, &data, &cancel).ok()?;
        journal
            .record(block, value.0)
            .map_err(|error| run.give_up(format!("cannot write the journal: {error}")))
            .ok()?;
        count.fetch_add(1, Ordering::Relaxed);
        let mut report = lock(&run.report);
        report.writes += 1;
        report.add_latencies(0, std::iter::once(begin..run.now()));
    }
    Some(())
}

fn wait_for_return(run: &Run, before: &Boots) -> Step<()> {
    let (begin, mut reminded, mut broken_at) = (Instant::now(), Instant::now(), Instant::now());
    let have_all_restarted = |now: Boots| before.iter().all(|(osd, old)| now.get(osd).is_some_and(|new| new != old));
    loop {
        run.pause(POLL_PERIOD)?;
        let Err(why) = run.cluster.require_whole(&run.survey.osds) else {
            if broken_at.elapsed() > SETTLE_TIME || boots(run).is_ok_and(have_all_restarted) {
                return Ok(());
            }
            continue;
        };
        broken_at = Instant::now();
        if begin.elapsed() > run.options.duration {
            return Err(run.give_up(format!(
                "the cluster has not come back: {why}. A daemon that refuses its disk after a power cut has lost data \
                 that it had flushed; see its log. Repeat the command to verify the volume"
            )));
        }
        if reminded.elapsed() > REMINDER_PERIOD {
            reminded = Instant::now();
            run.say(&format!("waiting for the cluster: {why}"));
        }
    }
}

/// Lost data can also show as an I/O error, where its checksum has survived.
fn with_advice(run: &Run, work: impl FnOnce() -> Step<()>) -> Step<()> {
    work().inspect_err(|_| {
        let mut report = lock(&run.report);
        if report.verdict == Verdict::Failed && !report.notes.iter().any(|note| note == ADVICE) {
            report.notes.push(ADVICE.to_owned());
        }
    })
}

fn compare(run: &Run, name: &str, journal: &Journal) -> Step<()> {
    run.say("reading every block");
    let entries = journal.entries().map_err(|error| run.give_up(format!("cannot read the journal: {error}")))?;
    let image = Disk::new(run, name, 0).read_all(BLOCK)?;
    lock(&run.report).blocks_checked += image.len() as u64;
    let found = |block: usize| image.get(block).map_or(0, |value| value.0);
    let lost = Vec::from_iter((0..entries.len()).filter(|block| found(*block) < entries[*block]));
    if lost.is_empty() {
        return Ok(());
    }
    let line = |block: &usize| match found(*block) {
        0 => format!("block {block} has zeroes, but write #{} was acknowledged", entries[*block]),
        old => format!("block {block} has write #{old}, but write #{} was acknowledged", entries[*block]),
    };
    let what = format!("{} blocks have lost acknowledged writes", lost.len());
    Err(run.fail(what, lost.iter().take(EVIDENCE_BLOCKS).map(line).collect()))
}
