//! The host's programs and files.

use crate::Result;
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Output};
use tonic::Status;

/// Moves this thread, and the threads and programs that it starts later, into a mount namespace.
pub fn enter_mount_namespace(path: &Path) -> io::Result<()> {
    let namespace = File::open(path)?;
    // setns refuses a thread that shares its root directory with another.
    // SAFETY: only unsharing the file descriptor table is unsound, and it stays shared.
    #[allow(unsafe_code)] // There is no safe call for unshare.
    unsafe { unshare_unsafe(UnshareFlags::FS) }?;
    Ok(move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Mount))?)
}

/// Runs a program to its end, and accepts the exit codes in `tolerated` besides 0.
/// Every user of the node can read the arguments, so they must not hold a secret.
pub fn run(command: &mut Command, tolerated: &[i32]) -> Result<Output> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(|error| {
        Status::failed_precondition(format!("cannot run {program}, which must be installed on the node: {error}"))
    })?;
    if output.status.code().is_some_and(|code| code == 0 || tolerated.contains(&code)) {
        return Ok(output);
    }
    let text = String::from_utf8_lossy(if output.stderr.is_empty() { &output.stdout } else { &output.stderr });
    Err(Status::internal(format!("{program} failed ({}): {:.1000}", output.status, text.trim())))
}

pub trait Programs: std::fmt::Debug + Send + Sync {
    /// Returns the exit code, which is 0 or one in `tolerated`.
    fn run(&self, command: &[&str], tolerated: &[i32]) -> Result<i32>;

    /// Writes to an existing file or device, which is how a secret reaches an initiator.
    fn append(&self, path: &Path, text: &str) -> Result<()> {
        let file = File::options().append(true).open(path);
        file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(cannot("write to", path))
    }
}

#[derive(Debug)]
pub struct HostPrograms;

impl Programs for HostPrograms {
    fn run(&self, command: &[&str], tolerated: &[i32]) -> Result<i32> {
        Ok(run(Command::new(command[0]).args(&command[1..]), tolerated)?.status.code().unwrap_or_default())
    }
}

pub fn cannot(action: &str, path: &Path) -> impl FnOnce(io::Error) -> Status {
    move |error| Status::internal(format!("cannot {action} {}: {error}", path.display()))
}

pub fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
