//! Programs that never outlive who started them.

use crate::{HostsError, Result, system};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsStr;
use std::process::{Child, Command, ExitStatus, Stdio};

/// Killed when it is dropped.
#[derive(Debug)]
pub struct Process(pub(crate) Child);

impl Process {
    /// The kernel kills it when the thread that started it ends. In a session of its own, as the daemons of `ashlar up` are.
    pub fn command(program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "setsid"]).arg(program).stdin(Stdio::null());
        command.env("PATH", format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default()));
        command
    }

    pub fn start(command: &mut Command) -> Result<Process> {
        let started = command.spawn();
        started.map(Process).map_err(system(format!("{command:?}")))
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        kill_process(Pid::from_child(&self.0), signal).map_err(system("sending a signal"))
    }

    /// `None` while it runs.
    pub fn status(&mut self) -> Result<Option<ExitStatus>> {
        self.0.try_wait().map_err(system("looking after a process"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// What a program prints that must succeed.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let output = command.output();
    let output = output.map_err(system(format!("{command:?}")))?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    match output.status.success() {
        true => Ok(printed),
        false => Err(HostsError::Command {
            command: format!("{command:?}"),
            said: printed + &String::from_utf8_lossy(&output.stderr),
        }),
    }
}
