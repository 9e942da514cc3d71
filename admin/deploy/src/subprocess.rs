//! Runs a program with limits on its time and output, for diagnosing a host on which anything may hang.

use std::io::{self, Read};
use std::process::{Command, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const POLL_PERIOD: Duration = Duration::from_millis(10);
const OUTPUT_BYTES_MAX: u64 = 64 << 20;

/// Returns the program's output. A failure is an error only if there is no output, since `ashlar health` and others
/// report their findings with a non-zero status.
pub fn output(command: &mut Command, timeout: Duration) -> io::Result<Vec<u8>> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let readers = [read(child.stdout.take().expect("piped")), read(child.stderr.take().expect("piped"))];
    let deadline = Instant::now() + timeout;
    let status = loop {
        match child.try_wait()? {
            Some(status) if readers.iter().all(JoinHandle::is_finished) => break status,
            _ if Instant::now() < deadline => std::thread::sleep(POLL_PERIOD),
            _ => {
                // It is not waited for, because a process that is stuck on a disk does not die.
                child.kill()?;
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    format!("timed out after {} s", timeout.as_secs()),
                ));
            }
        }
    };
    let [stdout, stderr] = readers.map(|reader| reader.join().expect("reading does not panic"));
    let (stdout, stderr) = (stdout?, stderr?);
    if status.success() || !stdout.is_empty() {
        return Ok(stdout);
    }
    let reason = String::from_utf8_lossy(&stderr).lines().next().map_or_else(|| status.to_string(), str::to_owned);
    Err(io::Error::other(reason))
}

fn read(pipe: impl Read + Send + 'static) -> JoinHandle<io::Result<Vec<u8>>> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        if pipe.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)? as u64 == OUTPUT_BYTES_MAX {
            return Err(io::Error::other(format!("the output exceeds {} MiB", OUTPUT_BYTES_MAX >> 20)));
        }
        Ok(bytes)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str, seconds: u64) -> Result<Vec<u8>, String> {
        output(Command::new("sh").args(["-c", script]), Duration::from_secs(seconds)).map_err(|error| error.to_string())
    }

    #[test]
    fn failures_hangs_and_floods_are_reported() {
        assert_eq!(shell("echo found; exit 1", 60), Ok(b"found\n".to_vec()));
        assert_eq!(shell("echo refused >&2; exit 1", 60), Err("refused".into()));
        assert_eq!(shell("exec sleep 600", 0), Err("timed out after 0 s".into()));
        assert_eq!(shell("head -c 70000000 /dev/zero", 60), Err("the output exceeds 64 MiB".into()));
    }
}
