//! Runs `qemu-img` with limits on its memory, CPU time and output.

use super::{Options, SourceError, scratch};
use crate::ImageFormat;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

/// Address space, which includes the stacks of up to 64 I/O threads.
const MEMORY_BYTES: u64 = 2 << 30;
const CPU_SECONDS: u64 = 30;
/// Each so many bytes of the disk add a second of CPU time. The slowest decompression is several times as fast.
const BYTES_PER_CPU_SECOND: u64 = 16 << 20;
/// What may be written beyond the size of the disk.
const OUTPUT_BYTES: u64 = 16 << 20;
const POLL: Duration = Duration::from_millis(10);
/// How `prlimit` exits when the program cannot be executed or is not found.
const NOT_RUN: [i32; 2] = [126, 127];

/// How `qemu-img` opens the image, which it gets as standard input.
pub const INPUT: &str = "/proc/self/fd/0";
pub const OUTPUT: &str = "/proc/self/fd/1";

pub struct Qemu<'a> {
    /// For messages.
    pub path: &'a Path,
    pub format: ImageFormat,
    pub input: &'a File,
    pub options: &'a Options,
}

impl Qemu<'_> {
    /// Runs a subcommand on a disk of `size` bytes, and returns what it printed.
    pub fn ask(&self, arguments: &[&str], size: u64) -> Result<File, SourceError> {
        let mut output = scratch::create(self.options)?;
        self.run(arguments, size, &output)?;
        output.rewind().map_err(|source| scratch::failed(self.options, source))?;
        Ok(output)
    }

    pub fn run(&self, arguments: &[&str], size: u64, output: &File) -> Result<(), SourceError> {
        let not_run = |source| SourceError::NoQemu { format: self.format, source };
        let mut errors = scratch::create(self.options)?;
        let mut running = Running(self.spawn(arguments, size, output, &errors).map_err(not_run)?);
        let status = loop {
            if let Some(status) = running.0.try_wait().map_err(not_run)? {
                break status;
            }
            scratch::may_go_on(output, self.options)?;
            std::thread::sleep(POLL);
        };
        if status.success() {
            return Ok(());
        }
        scratch::may_go_on(output, self.options)?;
        let detail = explain(&mut errors, arguments, status);
        match status.code() {
            Some(code) if NOT_RUN.contains(&code) => Err(not_run(io::Error::other(detail))),
            _ => Err(SourceError::Qemu { path: self.path.to_owned(), detail }),
        }
    }

    fn spawn(&self, arguments: &[&str], size: u64, output: &File, errors: &File) -> io::Result<Child> {
        Command::new("prlimit")
            .arg(format!("--as={MEMORY_BYTES}"))
            .arg(format!("--cpu={}", CPU_SECONDS + size / BYTES_PER_CPU_SECOND))
            .arg(format!("--fsize={}", size.saturating_add(OUTPUT_BYTES)))
            .args(["--core=0", "--", "qemu-img"])
            .args(arguments)
            // Our environment may hold credentials.
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            // glibc would reserve 64 MiB of address space for each thread.
            .env("MALLOC_ARENA_MAX", "1")
            .stdin(self.input.try_clone()?)
            .stdout(output.try_clone()?)
            .stderr(errors.try_clone()?)
            .spawn()
    }
}

/// The first line of the error output, without the arguments that it repeats.
fn explain(errors: &mut File, arguments: &[&str], status: ExitStatus) -> String {
    let mut bytes = Vec::new();
    // If the output cannot be read, the exit status has to do.
    let _ = errors.rewind().and_then(|()| errors.take(64 << 10).read_to_end(&mut bytes));
    let mut text = String::from_utf8_lossy(&bytes).into_owned();
    for argument in arguments.iter().chain(&[INPUT]) {
        text = text.replace(&format!("Could not open '{argument}': "), "");
    }
    match text.lines().next() {
        Some(line) => line.trim_start_matches("qemu-img: ").chars().filter(|c| !c.is_control()).take(300).collect(),
        None => format!("it ended with {status}, perhaps at a resource limit"),
    }
}

/// Ends the process when the import gives up.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // Both fail only if the process has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
