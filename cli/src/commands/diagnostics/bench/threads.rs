//! One thread for each volume, as in a gateway, and how busy these threads and this host are.

use crate::error::CliError;
use rustix::time::{ClockId, clock_gettime};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// Dropping it ends the threads, and whatever they are doing.
pub struct Threads(Vec<(Handle, oneshot::Sender<()>)>);

/// Shares of the time of a measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct CpuUse {
    pub busiest_thread: f64,
    /// Of all its CPUs together.
    pub host: f64,
    /// The most that a thread has waited for a CPU, if the kernel counts that.
    pub waiting: Option<f64>,
}

impl CpuUse {
    pub const SATURATED: f64 = 0.9;
    const WAITING_MIN: f64 = 0.25;

    pub fn is_saturated(self) -> bool {
        self.busiest_thread >= CpuUse::SATURATED || self.is_host_saturated()
    }

    /// Guests may keep a host busy, and still leave a CPU to threads that need little.
    pub fn is_host_saturated(self) -> bool {
        self.host >= CpuUse::SATURATED && self.waiting.is_none_or(|share| share >= CpuUse::WAITING_MIN)
    }
}

impl Threads {
    pub fn start(count: usize) -> Result<Threads, CliError> {
        let start = |_| {
            let (runtime, (stop, stopped)) = (Builder::new_current_thread().enable_all().build()?, oneshot::channel());
            let handle = runtime.handle().clone();
            std::thread::Builder::new().name("bench".into()).spawn(move || runtime.block_on(stopped))?;
            Ok((handle, stop))
        };
        let threads = (0..count).map(start).collect::<Result<_, _>>();
        threads.map(Threads).map_err(|source| CliError::System { what: "cannot start a thread", source })
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Runs the first task on the first thread, and so on.
    pub async fn run<T: Send + 'static>(
        &self,
        tasks: impl Iterator<Item = impl Future<Output = Result<T, CliError>> + Send + 'static>,
    ) -> Result<Vec<T>, CliError> {
        let running: Vec<_> = self.0.iter().zip(tasks).map(|((handle, _), task)| handle.spawn(task)).collect();
        let mut results = Vec::new();
        for task in running {
            results.push(task.await.expect("the thread outlives its task")?);
        }
        Ok(results)
    }

    /// Like [`Threads::run`], and also measures the use of CPUs meanwhile.
    pub async fn time<T: Send + 'static>(
        &self,
        tasks: impl Iterator<Item = impl Future<Output = Result<T, CliError>> + Send + 'static>,
    ) -> Result<(Vec<T>, CpuUse), CliError> {
        let before = host_ticks();
        let timed = tasks.map(|task| async {
            let (began, used, waited) = (Instant::now(), thread_time(), waiting_time());
            let result = task.await?;
            let share = |time: Duration| time.div_duration_f64(began.elapsed());
            let waiting = waited.zip(waiting_time()).map(|(before, now)| share(now.saturating_sub(before)));
            Ok((result, (share(thread_time() - used), waiting)))
        });
        let (results, shares): (Vec<T>, Vec<(f64, Option<f64>)>) = self.run(timed).await?.into_iter().unzip();
        let host = before.zip(host_ticks()).map_or(0.0, |((idle, all), (idle_now, all_now))| {
            1.0 - idle_now.saturating_sub(idle) as f64 / all_now.saturating_sub(all).max(1) as f64
        });
        let busiest_thread = shares.iter().map(|(busy, _)| *busy).fold(0.0, f64::max);
        let waiting = shares.iter().filter_map(|(_, waiting)| *waiting).reduce(f64::max);
        Ok((results, CpuUse { busiest_thread, host, waiting }))
    }
}

fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// How long this thread has been ready to run without a CPU.
fn waiting_time() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split_whitespace().nth(1)?.parse().ok().filter(|nanos| *nanos > 0).map(Duration::from_nanos)
}

/// The idle ticks of this host's CPUs, and all their ticks.
fn host_ticks() -> Option<(u64, u64)> {
    let text = std::fs::read_to_string("/proc/stat").ok()?;
    // The fields after the eighth repeat the time of guests. The fourth is idle time, and the fifth waits for I/O.
    let ticks: Vec<u64> = text.split_whitespace().skip(1).take(8).map_while(|field| field.parse().ok()).collect();
    Some((ticks.get(3..5)?.iter().sum(), ticks.iter().sum()))
}
