//! What the threads of a run share: its clock, its report, and the rules for errors. The first failure halts them all.

use crate::cluster::{Attempt, Cluster};
use crate::options::{Options, RunId};
use crate::report::{Finding, Report, Trouble, Verdict};
use crate::stamp::Stamps;
use crate::survey::Survey;
use ashlar_deploy::DeployError;
use ashlar_deploy::progress::note;
use ashlar_history::Value;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

const RETRY_PERIOD: Duration = Duration::from_millis(300);
const WAKE_PERIOD: Duration = Duration::from_millis(100);

/// The run has ended early, and the report has the cause.
#[derive(Debug)]
pub struct Halt;

pub type Step<T> = Result<T, Halt>;

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
pub struct Run {
    pub id: RunId,
    pub options: Options,
    pub cluster: Cluster,
    pub survey: Survey,
    pub stamps: Stamps,
    pub report: Mutex<Report>,
    /// For each client of the lasting volumes, when its last successful write began.
    pub progress: Mutex<BTreeMap<(String, usize), u64>>,
    history_file: Option<Mutex<BufWriter<File>>>,
    scratch: TempDir,
    begin: Instant,
    last_time: AtomicU64,
    last_value: AtomicU64,
    is_halted: Arc<AtomicBool>,
}

impl Run {
    pub fn new(id: RunId, options: Options, cluster: Cluster, survey: Survey) -> Result<Run, DeployError> {
        let create = |path: &PathBuf| {
            let failed = |source| DeployError::File { action: "create", path: path.clone(), source };
            File::create_new(path).map(|file| Mutex::new(BufWriter::new(file))).map_err(failed)
        };
        let scratch = tempfile::Builder::new().prefix(&id.name("")).tempdir();
        let run = Run {
            history_file: options.history_file.as_ref().map(create).transpose()?,
            scratch: scratch.map_err(|source| DeployError::System { what: "cannot create a directory", source })?,
            report: Mutex::new(Report::new(id, &options, &survey)),
            stamps: Stamps::new(id.0),
            progress: Mutex::default(),
            begin: Instant::now(),
            last_time: AtomicU64::new(0),
            last_value: AtomicU64::new(0),
            is_halted: Arc::default(),
            id,
            options,
            cluster,
            survey,
        };
        run.halt_at_signals().map_err(|source| DeployError::System { what: "cannot catch signals", source })?;
        Ok(run)
    }

    fn halt_at_signals(&self) -> std::io::Result<()> {
        let _inside = self.cluster.runtime.enter();
        for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
            let (mut caught, is_halted, id) = (signal(kind)?, self.is_halted.clone(), self.id);
            tokio::spawn(async move {
                caught.recv().await;
                is_halted.store(true, Ordering::Relaxed);
                caught.recv().await;
                note(&format!("ashlar: interrupted again; `ashlar chaos clean {id}` deletes the run's volumes"));
                std::process::exit(1);
            });
        }
        Ok(())
    }

    /// Nanoseconds since the run began. No two calls return the same.
    pub fn now(&self) -> u64 {
        let elapsed = self.begin.elapsed().as_nanos() as u64;
        let next = |last: u64| elapsed.max(last + 1);
        let (Ok(last) | Err(last)) = self.last_time.try_update(Ordering::SeqCst, Ordering::SeqCst, |it| Some(next(it)));
        next(last)
    }

    pub fn seconds(&self) -> f64 {
        self.begin.elapsed().as_secs_f64()
    }

    pub fn is_time_up(&self) -> bool {
        self.begin.elapsed() >= self.options.duration
    }

    /// Unique in the run, so that data of another volume is recognised.
    pub fn next_value(&self) -> Value {
        Value(self.last_value.fetch_add(1, Ordering::Relaxed) + 1)
    }

    pub fn scratch(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    pub fn say(&self, text: &str) {
        let seconds = self.begin.elapsed().as_secs();
        note(&format!("{:3}:{:02} {text}", seconds / 60, seconds % 60));
    }

    /// Appends a line to the history file, if there is one.
    pub fn record(&self, line: impl FnOnce() -> serde_json::Value) -> Step<()> {
        self.write_history(|file| writeln!(file, "{}", line()))
    }

    pub fn flush_history(&self) -> Step<()> {
        self.write_history(Write::flush)
    }

    fn write_history(&self, write: impl FnOnce(&mut BufWriter<File>) -> std::io::Result<()>) -> Step<()> {
        let written = self.history_file.as_ref().map_or(Ok(()), |file| write(&mut lock(file)));
        written.map_err(|error| self.give_up(format!("cannot write the history: {error}")))
    }

    pub fn is_halted(&self) -> bool {
        self.is_halted.load(Ordering::Relaxed)
    }

    /// The cluster has done something wrong.
    pub fn fail(&self, what: String, evidence: Vec<String>) -> Halt {
        self.halt(Verdict::Failed, what, evidence)
    }

    /// The run cannot go on, which is not the cluster's fault.
    pub fn give_up(&self, what: String) -> Halt {
        self.halt(Verdict::Incomplete, what, Vec::new())
    }

    fn halt(&self, verdict: Verdict, what: String, evidence: Vec<String>) -> Halt {
        // Later errors come from the halt itself. Wrong data, which has evidence, never does.
        let is_first = !self.is_halted.swap(true, Ordering::Relaxed);
        let mut report = lock(&self.report);
        if is_first || (!evidence.is_empty() && report.verdict != Verdict::Failed) {
            (report.verdict, report.finding) = (verdict, Some(Finding { at: self.seconds(), what, evidence }));
        }
        Halt
    }

    pub fn pause(&self, length: Duration) -> Step<()> {
        let end = Instant::now() + length;
        while !self.is_halted() {
            match end.checked_duration_since(Instant::now()) {
                Some(left) if !left.is_zero() => std::thread::sleep(left.min(WAKE_PERIOD)),
                _ => return Ok(()),
            }
        }
        Err(Halt)
    }

    /// Returns what ends a wait that begins now.
    pub fn deadline(&self) -> impl Fn() -> bool + '_ {
        let begin = Instant::now();
        move || self.is_halted() || begin.elapsed() > self.options.timeout
    }

    /// Fails the run unless a fault explains an error of something that began at `since`, in seconds.
    pub fn excuse(&self, trouble: Trouble, since: f64, what: String) -> Step<()> {
        if self.is_halted() {
            return Err(Halt);
        }
        let mut report = lock(&self.report);
        if report.explains(trouble, since) {
            report.count("errors that a fault explains", 1);
        } else if self.options.has_outside_faults {
            report.add_unexplained(trouble, since, self.seconds(), what);
        } else {
            drop(report);
            return Err(self.fail(format!("no fault explains this error: {what}"), Vec::new()));
        }
        Ok(())
    }

    /// Repeats `attempt` until it succeeds. After the timeout, its last error fails the run.
    pub fn wait<T>(&self, mut attempt: impl FnMut() -> Attempt<T>) -> Step<T> {
        let is_over = self.deadline();
        loop {
            match attempt() {
                Ok(done) => return Ok(done),
                Err(error) if is_over() => return Err(self.time_out(&error)),
                Err(_) => self.pause(RETRY_PERIOD)?,
            }
        }
    }

    pub fn time_out(&self, error: &str) -> Halt {
        self.fail(format!("after {} s: {error}", self.options.timeout.as_secs()), Vec::new())
    }

    /// Like [`Run::wait`], but only a fault may make the first attempt fail. The argument says whether it is a repetition.
    pub fn retry<T>(&self, mut attempt: impl FnMut(bool) -> Attempt<T>) -> Step<T> {
        self.pause(Duration::ZERO)?;
        let (since, is_over) = (self.seconds(), self.deadline());
        match attempt(false) {
            Ok(done) => Ok(done),
            Err(error) if is_over() => Err(self.time_out(&error)),
            Err(error) => self.excuse(Trouble::Command, since, error).and_then(|()| self.wait(|| attempt(true))),
        }
    }

    pub fn command(&self, line: &str) -> Attempt<serde_json::Value> {
        self.command_with(line, &[])
    }

    pub fn command_with(&self, line: &str, last: &[&OsStr]) -> Attempt<serde_json::Value> {
        self.cluster.commands.json(line, last, &self.deadline())
    }

    /// Repeats a command that a fault has made fail, unless `is_done` finds that it has taken effect.
    pub fn insist(&self, line: &str, is_done: impl Fn() -> Attempt<bool>) -> Step<()> {
        self.retry(|is_repeated| if is_repeated && is_done()? { Ok(()) } else { self.command(line).map(drop) })
    }

    /// The entry with this name in a command's list, or null.
    pub fn listed(&self, line: &str, name: &str) -> Attempt<serde_json::Value> {
        let list = self.command(line)?;
        Ok(list.as_array().into_iter().flatten().find(|entry| entry["name"] == name).cloned().unwrap_or_default())
    }

    /// Counts `work` under `kind`, and shows it in the timeline.
    pub fn operation<T>(&self, kind: &'static str, subject: &str, work: impl FnOnce() -> Step<T>) -> Step<T> {
        let begin = self.seconds();
        let done = work()?;
        lock(&self.report).add_operation(kind, subject, begin, self.seconds());
        Ok(done)
    }
}
