//! One client's connection to a disk. Like a guest, it connects again, waits for free space, and repeats its request.

use crate::nbd::{Cancel, Nbd, NbdError};
use crate::report::Trouble;
use crate::run::{Run, Step};
use ashlar_driver_nbd::protocol::spec::{NBD_EIO, NBD_ENOSPC};
use ashlar_history::Value;
use std::time::{Duration, Instant};

const RETRY_PERIOD: Duration = Duration::from_millis(100);
const FULL_PERIOD: Duration = Duration::from_millis(500);
pub const SWEEP_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub struct Disk<'a> {
    run: &'a Run,
    name: &'a str,
    export: String,
    pub gateway: usize,
    connection: Option<Nbd>,
}

impl<'a> Disk<'a> {
    pub fn new(run: &'a Run, name: &'a str, gateway: usize) -> Disk<'a> {
        Disk { run, name, export: name.to_owned(), gateway, connection: None }
    }

    /// Repeats `attempt` until it succeeds. An I/O error fails the run, unless `may_fail` allows it.
    pub fn request<T>(
        &mut self,
        may_fail: impl Fn() -> bool,
        mut attempt: impl FnMut(&mut Nbd, Cancel<'_>) -> Result<T, NbdError>,
    ) -> Step<T> {
        let (run, gateway) = (self.run, &self.run.survey.gateways[self.gateway]);
        let (is_over, begin) = (run.deadline(), Instant::now());
        loop {
            let (since, was_connected) = (run.seconds(), self.connection.is_some());
            let connected =
                self.connection.take().map_or_else(|| Nbd::connect(&gateway.address, &self.export, &is_over), Ok);
            let error = match connected.and_then(|nbd| attempt(self.connection.insert(nbd), &is_over)) {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            let what = format!("a request to {} through {} failed: {error}", self.name, gateway.name);
            let trouble = match error {
                _ if is_over() => return Err(run.time_out(&what)),
                NbdError::Reply(NBD_ENOSPC) => Trouble::Full,
                NbdError::Reply(NBD_EIO) if may_fail() => Trouble::Cutover,
                NbdError::Reply(_) => return Err(run.fail(what, Vec::new())),
                _ if was_connected => Trouble::Disconnect,
                _ => Trouble::Connect,
            };
            if !matches!(error, NbdError::Reply(_)) {
                self.connection = None;
            }
            if matches!(error, NbdError::Refused(..))
                && let Ok(export) = run.cluster.export_name(self.name, &gateway.name)
                && export != self.export
            {
                self.export = export;
                continue;
            }
            // A gateway learns of a new attachment a moment after the command that made it.
            if !(matches!(error, NbdError::Refused(..)) && begin.elapsed() < Duration::from_secs(5)) {
                run.excuse(trouble, since, what)?;
            }
            run.pause(if trouble == Trouble::Full { FULL_PERIOD } else { RETRY_PERIOD })?;
        }
    }

    /// Reads a disk that nothing writes to.
    pub fn read_all(&mut self, unit: usize) -> Step<Vec<Value>> {
        let size = self.request(|| false, |nbd, _| Ok(nbd.size))? as usize;
        let mut image = Vec::with_capacity(size / unit);
        for offset in (0..size).step_by(SWEEP_BYTES) {
            let length = SWEEP_BYTES.min(size - offset);
            let data = self.request(|| false, |nbd, cancel| nbd.read(offset as u64, length, cancel))?;
            image.extend(decode(self.run, self.name, &data, unit, offset / unit)?);
        }
        Ok(image)
    }
}

/// Returns the write that each block of `data` is from.
pub fn decode(run: &Run, name: &str, data: &[u8], unit: usize, first: usize) -> Step<Vec<Value>> {
    let value = |(index, block): (u64, &[u8])| {
        run.stamps.value_of(block, index).map_err(|found| {
            let evidence = vec![format!("the {unit} bytes at offset {} hold {found}", index * unit as u64)];
            run.fail(format!("{name}: block {index} is corrupt"), evidence)
        })
    };
    (first as u64..).zip(data.chunks_exact(unit)).map(value).collect()
}
