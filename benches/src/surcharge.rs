//! The built-in load generators cost less than fio. Beside fio, they also pay its cost, so that a ratio does not favour them.

use crate::client::{Client, Fio};
use crate::error::BenchError;
use crate::measure::READ_QD1;
use crate::sandbox::Sandbox;
use ashlar_types::{BlockDevice, BlockRequest, Completions, DeviceInfo};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// CPU time for each request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Surcharge(pub Duration);

impl Surcharge {
    /// Measures fio with an engine that does nothing.
    pub fn of_fio(sandbox: &Sandbox, time: Duration) -> Result<Surcharge, BenchError> {
        let run = Fio::new(sandbox, &["--ioengine=null".to_owned()], 1 << 30).timed(&READ_QD1, time)?;
        Ok(Surcharge(Duration::from_secs_f64(run.child_cpu_seconds / run.requests.max(1) as f64)))
    }

    pub fn pay(self) {
        let begin = Instant::now();
        while begin.elapsed() < self.0 {
            std::hint::spin_loop();
        }
    }
}

/// A device whose callers pay before each request.
pub struct Surcharged(pub Surcharge, pub Arc<dyn BlockDevice>);

impl BlockDevice for Surcharged {
    fn info(&self) -> DeviceInfo {
        self.1.info()
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        self.0.pay();
        self.1.submit(request, completions);
    }
}
