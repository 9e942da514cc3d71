//! A volume of the run: its attachments, its clients and its history.

use crate::cluster::Attempt;
use crate::disk::{Disk, SWEEP_BYTES, decode};
use crate::history::{History, Violation};
use crate::run::{Halt, Run, Step, lock};
use ashlar_history::Value;
use ashlar_types::rng::Rng;
use serde_json::json;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const GATEWAYS_PER_VOLUME: usize = 3;
const CLIENTS_MIN: usize = 2;
/// A third of the requests go to this many blocks, so that the clients race. They straddle the first two chunks.
const HOT_BLOCKS: usize = 48;
const CHUNK_BYTES: usize = 4 << 20;
const REQUEST_BLOCKS: [usize; 6] = [1, 1, 2, 5, 16, 32];
/// A life has up to two volumes in use.
const SHORT_LIVED_VOLUMES: usize = 2;

pub fn create(run: &Run, name: &str, bytes: u64, options: &str) -> Step<()> {
    run.insist(&format!("volume create {name} --size {bytes} {options}"), || is_ready(run, name))
}

pub fn is_ready(run: &Run, name: &str) -> Attempt<bool> {
    run.listed("volume list", name).map(|volume| volume["state"] == "available" && volume["reserving"] != true)
}

pub fn delete(run: &Run, name: &str, options: &str) -> Step<()> {
    let is_gone = || run.listed("volume list", name).map(|volume| volume.is_null());
    run.insist(&format!("volume delete {name} --snapshots {options}"), is_gone)
}

/// The gateways of the volume with this number.
pub fn gateways_for(run: &Run, number: usize) -> Vec<usize> {
    let count = run.survey.gateways.len();
    (0..count.min(GATEWAYS_PER_VOLUME)).map(|at| (number * GATEWAYS_PER_VOLUME + at + number / count) % count).collect()
}

/// `name` may be that of a snapshot.
pub fn attach(run: &Run, name: &str, gateways: &[usize]) -> Step<()> {
    let shared = if gateways.len() > 1 { " --shared" } else { "" };
    gateways.iter().try_for_each(|gateway| {
        let (options, gateway) = (run.survey.gateways[*gateway].attach_options(), &run.survey.gateways[*gateway].name);
        // The cluster refuses to repeat an exclusive attachment whose reply was lost.
        let is_done = || Ok(holders(run, name)?.contains(gateway));
        run.insist(&format!("volume attach {name} {options}{shared}"), is_done)
    })
}

/// `name` may be that of a snapshot.
pub fn detach(run: &Run, name: &str) -> Step<()> {
    run.insist(&format!("volume detach {name}"), || Ok(holders(run, name)?.is_empty()))
}

/// The gateways that a volume or snapshot is attached to.
fn holders(run: &Run, name: &str) -> Attempt<Vec<String>> {
    let (volume, snapshot) = name.split_once('@').map_or((name, None), |(volume, snapshot)| (volume, Some(snapshot)));
    let volume = run.listed("volume list", volume)?;
    let attachments = volume["attachments"].as_array().into_iter().flatten();
    let own = attachments.filter(|it| it["snapshot"].as_str() == snapshot);
    Ok(own.filter_map(|it| it["gateway"].as_str().map(str::to_owned)).collect())
}

/// Reads a snapshot or a detached volume through a gateway.
pub fn read_detached(run: &Run, name: &str, unit: usize, gateway: usize) -> Step<Vec<Value>> {
    attach(run, name, &[gateway])?;
    let image = Disk::new(run, name, gateway).read_all(unit)?;
    detach(run, name).map(|()| image)
}

pub fn require_same(run: &Run, what: &str, image: &[Value], expected: &[Value]) -> Step<()> {
    let differing = image.iter().zip(expected).enumerate().filter(|(_, (found, expected))| found != expected);
    let line = |(index, (found, expected))| format!("block {index} has write {found:?} instead of {expected:?}");
    let mut evidence: Vec<String> = differing.take(16).map(line).collect();
    if image.len() != expected.len() {
        evidence.push(format!("it has {} blocks instead of {}", image.len(), expected.len()));
    }
    if !evidence.is_empty() {
        return Err(run.fail(what.to_owned(), evidence));
    }
    lock(&run.report).copies_checked += 1;
    Ok(())
}

#[derive(Debug)]
pub struct Volume<'a> {
    run: &'a Run,
    pub name: String,
    /// The size of the blocks that are checked: 4 KiB, or a sector, so that requests are not aligned.
    pub unit: usize,
    blocks: usize,
    pub gateways: Vec<usize>,
    /// Its requests measure the pauses of faults, because no operation of the run delays them.
    is_lasting: bool,
    /// A write at the cutover of a move may fail (docs/guide/volumes.md).
    pub has_moved: AtomicBool,
    writes: AtomicU64,
    history: Mutex<History>,
}

/// A time from which a copy can be checked, for as long as this exists.
#[derive(Debug)]
pub struct Mark<'a> {
    history: &'a Mutex<History>,
    at: u64,
}

impl Drop for Mark<'_> {
    fn drop(&mut self) {
        lock(self.history).unmark(self.at);
    }
}

impl<'a> Volume<'a> {
    /// Attaches an existing volume that holds `contents`. `number` chooses its gateways.
    pub fn attach(run: &'a Run, name: &str, number: usize, unit: usize, contents: &[Value]) -> Step<Volume<'a>> {
        let gateways = gateways_for(run, number);
        attach(run, name, &gateways)?;
        let names = run.survey.gateways.iter().map(|gateway| gateway.name.clone()).collect();
        Ok(Volume {
            run,
            name: name.to_owned(),
            unit,
            blocks: contents.len(),
            gateways,
            is_lasting: false,
            has_moved: AtomicBool::new(false),
            writes: AtomicU64::new(0),
            history: Mutex::new(History::new(contents, names)),
        })
    }

    pub fn lasting(self) -> Volume<'a> {
        Volume { is_lasting: true, ..self }
    }

    /// Runs the clients for the duration of `work`, and then reads and checks every block.
    pub fn under_load<T>(&self, seed: u64, work: impl FnOnce() -> Step<T>) -> Step<T> {
        let (is_done, mut rng) = (AtomicBool::new(false), Rng::new(seed));
        let done = std::thread::scope(|scope| {
            for client in 0..self.gateways.len().max(CLIENTS_MIN) {
                let (rng, is_done) = (rng.fork(client as u64), &is_done);
                if self.is_lasting {
                    lock(&self.run.progress).insert((self.name.clone(), client), 0);
                }
                scope.spawn(move || self.serve_as_client(client, rng, is_done));
            }
            let done = work();
            is_done.store(true, Ordering::Relaxed);
            done
        })?;
        self.run.pause(Duration::ZERO)?;
        self.sweep().map(|()| done)
    }

    fn serve_as_client(&self, client: usize, mut rng: Rng, is_done: &AtomicBool) -> Step<()> {
        let (run, clients) = (self.run, self.gateways.len().max(CLIENTS_MIN));
        let mut disk = Disk::new(run, &self.name, self.gateways[client % self.gateways.len()]);
        let period = 2_000_000_000 * ((run.options.volumes + SHORT_LIVED_VOLUMES) * clients) as u64 / run.options.rate;
        let hot = (CHUNK_BYTES / self.unit).min(self.blocks - HOT_BLOCKS) - HOT_BLOCKS / 2;
        while !is_done.load(Ordering::Relaxed) {
            let count = REQUEST_BLOCKS[rng.index(REQUEST_BLOCKS.len())];
            let (start, blocks) = if rng.one_in(3) { (hot, HOT_BLOCKS) } else { (0, self.blocks) };
            let first = start + rng.index(blocks - count + 1);
            let begin = run.now();
            // The range is read first, so that overwriting it cannot hide the loss of an earlier write.
            self.read(&mut disk, first..first + count)?;
            let between = run.now();
            self.write(&mut disk, first..first + count, rng.one_in(10))?;
            let end = run.now();
            if self.is_lasting {
                lock(&run.report).add_latencies(disk.gateway, [begin..between, between..end]);
                lock(&run.progress).insert((self.name.clone(), client), between);
            }
            run.pause(Duration::from_nanos(rng.below(2 * period + 1).saturating_sub(end - begin)))?;
        }
        Ok(())
    }

    fn begin(&self, range: &Range<usize>, written: Option<Value>) -> u64 {
        let mut history = lock(&self.history);
        let invoked = self.run.now();
        history.begin(range.clone(), written, invoked);
        invoked
    }

    fn read(&self, disk: &mut Disk<'_>, range: Range<usize>) -> Step<()> {
        let (run, via) = (self.run, disk.gateway);
        let (data, span) = disk.request(
            || false,
            |nbd, cancel| {
                let invoked = self.begin(&range, None);
                let data = nbd.read((range.start * self.unit) as u64, range.len() * self.unit, cancel);
                data.map(|data| (data, invoked..run.now()))
                    .inspect_err(|_| lock(&self.history).abandon_read(range.clone()))
            },
        )?;
        let values = decode(run, &self.name, &data, self.unit, range.start)?;
        self.record("read", via, &range, (span.start, Some(span.end)), &values)?;
        let checked = lock(&self.history).end_read(range.start, &values, via, span);
        checked.map_err(|violation| self.fail(&self.name, violation))?;
        let mut report = lock(&run.report);
        (report.reads, report.blocks_checked) = (report.reads + 1, report.blocks_checked + values.len() as u64);
        Ok(())
    }

    fn write(&self, disk: &mut Disk<'_>, range: Range<usize>, is_discard: bool) -> Step<()> {
        let (run, via, offset) = (self.run, disk.gateway, (range.start * self.unit) as u64);
        disk.request(
            || self.has_moved.load(Ordering::Relaxed),
            |nbd, cancel| {
                // A repetition is a new write, because the first may take effect too.
                let (value, mut data) = (if is_discard { Value::ZERO } else { run.next_value() }, Vec::new());
                for index in range.clone().filter(|_| !is_discard) {
                    run.stamps.append(&mut data, self.unit, index as u64, value);
                }
                let invoked = self.begin(&range, Some(value));
                let sent = match is_discard {
                    true => nbd.trim(offset, range.len() * self.unit, cancel),
                    false => nbd.write(offset, &data, cancel),
                };
                let acknowledged = sent.is_ok().then(|| run.now());
                lock(&self.history).end_write(range.clone(), value, via, invoked, acknowledged);
                let recorded = self.record("write", via, &range, (invoked, acknowledged), &[value]);
                sent.map(|()| recorded)
            },
        )??;
        self.writes.fetch_add(1, Ordering::Relaxed);
        lock(&run.report).writes += 1;
        Ok(())
    }

    fn record(
        &self,
        kind: &str,
        via: usize,
        range: &Range<usize>,
        span: (u64, Option<u64>),
        values: &[Value],
    ) -> Step<()> {
        self.run.record(|| {
            json!({
                "kind": kind, "volume": self.name, "gateway": self.run.survey.gateways[via].name,
                "offset": range.start * self.unit, "length": range.len() * self.unit,
                "begin": span.0, "end": span.1, "values": Vec::from_iter(values.iter().map(|value| value.0)),
            })
        })
    }

    /// No other request is in flight, so every block is checked up to its end.
    fn sweep(&self) -> Step<()> {
        let mut disks: Vec<Disk<'_>> = self.gateways.iter().map(|at| Disk::new(self.run, &self.name, *at)).collect();
        let step = SWEEP_BYTES / self.unit;
        for (turn, first) in (0..self.blocks).step_by(step).enumerate() {
            self.read(&mut disks[turn % self.gateways.len()], first..self.blocks.min(first + step))?;
        }
        lock(&self.run.report).undecided += std::mem::take(&mut lock(&self.history).undecided);
        Ok(())
    }

    pub fn wait_for_writes(&self, count: u64) -> Step<()> {
        let goal = self.writes.load(Ordering::Relaxed) + count;
        let is_reached = || self.writes.load(Ordering::Relaxed) >= goal;
        self.run.wait(|| is_reached().then_some(()).ok_or_else(|| format!("the writes to {} have stalled", self.name)))
    }

    pub fn mark(&self) -> Mark<'_> {
        let mut history = lock(&self.history);
        let at = self.run.now();
        history.mark(at);
        Mark { history: &self.history, at }
    }

    /// Requires that a copy is the volume at one moment between `from` and `until`.
    pub fn check_copy(&self, what: &str, image: &[Value], from: &Mark<'_>, until: u64) -> Step<()> {
        let checked = lock(&self.history).check_copy(image, from.at..until);
        checked.map_err(|violation| self.fail(what, violation))?;
        lock(&self.run.report).copies_checked += 1;
        Ok(())
    }

    fn fail(&self, subject: &str, violation: Violation) -> Halt {
        self.run.fail(format!("{subject}: {}", violation.what), violation.evidence)
    }
}
