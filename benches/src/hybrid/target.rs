//! Runs the same jobs through Ashlar's library and through fio, and counts the requests of each second.

use crate::client::{Client, Fio};
use crate::error::BenchError;
use crate::library::Library;
use crate::load::{Job, Timeline, Until};
use crate::measure::{self, Kind};
use ashlar_types::BLOCK_BYTES;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::time::Duration;

/// A job on the first `span` bytes of the volume, which ends after `bytes` or after `time`, whichever comes first.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub kind: Kind,
    pub span: u64,
    pub bytes: u64,
    pub time: Duration,
}

#[derive(Debug)]
pub struct Done {
    pub requests: u64,
    pub seconds: f64,
    pub timeline: Timeline,
}

impl Done {
    pub fn iops(&self) -> f64 {
        self.requests as f64 / self.seconds
    }
}

pub trait Target {
    /// Each call uses new random offsets.
    fn apply(&mut self, load: Load) -> Result<Done, BenchError>;

    fn verify(&mut self) -> Result<(), BenchError>;
}

impl Target for Library {
    fn apply(&mut self, Load { kind, span, bytes, time }: Load) -> Result<Done, BenchError> {
        let until = Until::RequestsOrElapsed(bytes / u64::from(kind.request_bytes), time);
        let seed = RandomState::new().hash_one(bytes);
        let outcome = self.run(Job { until, seed, ..kind.job(span / u64::from(BLOCK_BYTES), time, true) })?;
        Ok(Done { requests: outcome.requests(), seconds: outcome.elapsed.as_secs_f64(), timeline: outcome.timeline })
    }

    fn verify(&mut self) -> Result<(), BenchError> {
        measure::read_back(self)
    }
}

/// fio with a log of every request, because its averaged logs leave out the seconds in which nothing completes.
#[derive(Debug)]
pub struct LoggedFio<'a> {
    pub fio: Fio,
    pub directory: &'a Path,
}

impl Target for LoggedFio<'_> {
    fn apply(&mut self, Load { kind, span, bytes, time }: Load) -> Result<Done, BenchError> {
        let mut args = kind.fio_args(span, time);
        args.retain(|arg| arg != "--time_based");
        args.extend([format!("--io_size={bytes}"), format!("--write_iops_log={}/fio", self.directory.display())]);
        let outcome = self.fio.run(args)?;
        let path = self.directory.join("fio_iops.1.log");
        let log = std::fs::read_to_string(&path).map_err(BenchError::file("read", &path))?;
        Ok(Done { requests: outcome.requests, seconds: outcome.seconds, timeline: parse_log(&log)? })
    }

    fn verify(&mut self) -> Result<(), BenchError> {
        self.fio.check_data()
    }
}

/// Each line begins with the millisecond at which a request completed.
fn parse_log(log: &str) -> Result<Timeline, BenchError> {
    let mut timeline = Timeline::default();
    for line in log.lines() {
        let wrong = || BenchError::Output { command: "fio".to_owned(), reason: format!("its log has {line:?}") };
        let ms: u32 = line.split(',').next().and_then(|ms| ms.parse().ok()).ok_or_else(wrong)?;
        timeline.add(ms as usize / 1000, 1);
    }
    Ok(timeline)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_second_counts_and_the_end_of_a_job_does_not() {
        let timeline = parse_log("3, 1\n999, 1\n2000, 1\n3500, 1\n").expect("four requests");
        assert_eq!(timeline.whole_seconds(Duration::from_secs(60)), [2, 0, 1]);
        assert_eq!(timeline.whole_seconds(Duration::from_secs(2)), [2, 0]);
        assert!(parse_log("soon, 1\n").is_err());
    }
}
