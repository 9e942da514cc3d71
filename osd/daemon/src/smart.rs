//! The disk's SMART self-assessment, from `smartctl`.

use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::sync::watch;

const PERIOD: Duration = Duration::from_secs(600);
/// `smartctl` needs capabilities that a packaged OSD lacks, so `ashlar-smart.timer` saves its output here.
const SAVED_DIRECTORY: &str = "/run/ashlar-smart";
const SAVED_AGE_MAX: Duration = Duration::from_secs(3 * 60 * 60);

/// Follows whether the disk passes. There is no result for a file, a disk without SMART, or a host without `smartctl`.
///
/// The checks have their own thread, because `smartctl` can hang on a failing disk.
pub(crate) fn watch(disk: &Path) -> watch::Receiver<Option<bool>> {
    let (sender, receiver) = watch::channel(None);
    if disk.metadata().is_ok_and(|disk| disk.file_type().is_block_device())
        && let Ok(device) = disk.canonicalize()
    {
        let started = std::thread::Builder::new().name("smart".into()).spawn(move || {
            while sender.send(query(&device).or_else(|| read_saved(Path::new(SAVED_DIRECTORY), &device))).is_ok() {
                std::thread::sleep(PERIOD);
            }
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start the thread for SMART checks");
        }
    }
    receiver
}

fn query(device: &Path) -> Option<bool> {
    // The exit status is not zero for a failing disk either, so only the output counts.
    parse(&Command::new("smartctl").args(["--health", "--json"]).arg(device).output().ok()?.stdout)
}

fn read_saved(directory: &Path, device: &Path) -> Option<bool> {
    let path = directory.join(format!("{}.json", device.file_name()?.display()));
    if path.metadata().ok()?.modified().ok()?.elapsed().is_ok_and(|age| age > SAVED_AGE_MAX) {
        return None;
    }
    parse(&std::fs::read(path).ok()?)
}

fn parse(output: &[u8]) -> Option<bool> {
    serde_json::from_slice::<serde_json::Value>(output).ok()?["smart_status"]["passed"].as_bool()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    const FAILED: &[u8] = br#"{"smartctl":{"exit_status":8},"smart_status":{"passed":false}}"#;

    #[test]
    fn an_error_of_smartctl_is_not_a_failed_disk() {
        assert_eq!(parse(FAILED), Some(false));
        assert_eq!(parse(br#"{"smart_status":{"passed":true}}"#), Some(true));
        for output in [r#"{"smartctl":{"exit_status":2}}"#, "UNRECOGNIZED OPTION: json", "[]", ""] {
            assert_eq!(parse(output.as_bytes()), None, "{output}");
        }
    }

    #[test]
    fn a_saved_result_expires() -> std::io::Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("sdb.json");
        std::fs::write(&path, FAILED)?;
        assert_eq!(read_saved(directory.path(), Path::new("/dev/sdb")), Some(false));
        std::fs::File::open(&path)?.set_modified(SystemTime::now() - SAVED_AGE_MAX * 2)?;
        assert_eq!(read_saved(directory.path(), Path::new("/dev/sdb")), None);
        Ok(())
    }
}
