//! Runs a procedure on mirrors with a progress bar, until it ends or the operator presses Ctrl-C.

use crate::control::Control;
use crate::error::CliError;
use crate::transfer::{Progress, interrupts};
use ashlar_mirror_core::procedure::Stage;
use ashlar_protect::mirror::{self, Event, Task};
use ashlar_types::mirror::Mirror;
use std::time::Duration;

#[derive(Debug)]
pub struct Runner<'a> {
    pub control: &'a Control,
    /// The subcommand, such as `failback`.
    pub command: &'static str,
    /// How long all mirrors together may make no progress.
    pub timeout: Duration,
}

impl Runner<'_> {
    pub async fn run(&self, mirrors: Vec<Mirror>, stage: Stage) -> Result<Vec<Task>, CliError> {
        let mut interrupt = interrupts()?;
        let mut progress = Progress::new(format!("mirror {}", self.command), 0);
        let force_option = format!("`ashlar mirror {} --force`", self.command);
        let runner = mirror::Runner { service: self.control, force_option: &force_option, timeout: self.timeout };
        let watch = |event| match event {
            Event::Waiting(text) => progress.note(&text),
            Event::Transferred(bytes) => progress.set(bytes, 0),
        };
        Ok(runner.run(mirrors, stage, watch, interrupt.recv()).await?)
    }
}
