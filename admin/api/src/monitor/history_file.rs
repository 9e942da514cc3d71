//! Keeps the history over restarts. The file has a line with the format and the cluster, a BLAKE3 hash, and the history in postcard.

use super::history::History;
use ashlar_system::atomic_file::{self, Flush, Options};
use ashlar_types::ClusterId;
use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;

const MAGIC: &str = "ashlar-history";
/// Several times the largest history, in case the path names some other file.
const BYTES_MAX: u64 = 64 << 20;

#[derive(Clone)]
pub struct HistoryFile {
    pub path: PathBuf,
    heading: String,
}

impl HistoryFile {
    /// Starts afresh if the history is damaged or another cluster's. Fails for any other kind of file, which must not be replaced.
    pub fn open(path: PathBuf, cluster: ClusterId) -> io::Result<(HistoryFile, History)> {
        let file = HistoryFile { path, heading: format!("{MAGIC} 1 {cluster}\n") };
        let mut bytes = Vec::new();
        if !file.path.try_exists()? {
            return Ok((file, History::default()));
        } else if file.path.is_file() {
            File::open(&file.path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
        }
        if !bytes.starts_with(MAGIC.as_bytes()) {
            return Err(io::Error::other("it is not a history file; remove it, or change `history_file`"));
        }
        let history = file.decode(&bytes).unwrap_or_else(|| {
            tracing::warn!(path = %file.path.display(), "discarding a history that is damaged or of another cluster");
            History::default()
        });
        Ok((file, history))
    }

    fn decode(&self, bytes: &[u8]) -> Option<History> {
        let (hash, body) = bytes.strip_prefix(self.heading.as_bytes())?.split_first_chunk::<32>()?;
        if blake3::hash(body) != *hash {
            return None;
        }
        let (mut history, devices) = postcard::take_from_bytes::<History>(body).ok()?;
        history.devices = postcard::from_bytes(devices).unwrap_or_default();
        Some(history)
    }

    pub fn encode(history: &History) -> Vec<u8> {
        postcard::to_vec(&(history, &history.devices)).expect("a history has only sized collections")
    }

    pub fn write(&self, body: &[u8]) -> io::Result<()> {
        let contents = [self.heading.as_bytes(), blake3::hash(body).as_bytes(), body].concat();
        atomic_file::replace(&self.path, &contents, Options { flush: Flush::File, ..Options::PRIVATE })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::device_history::Device;
    use crate::monitor::history::Range;
    use std::fs;

    #[test]
    fn a_history_without_devices_is_still_read() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let open = || HistoryFile::open(directory.path().join("history"), ClusterId(1));
        // Version 0.2.0: one point at second 100 in the first ring, without load and with 7 used bytes.
        open()?.0.write(&[&[100_u8, 1, 100, 1][..], &[0; 24], &[1, 7], &[0; 5]].concat())?;
        assert_eq!(open()?.1.points(100, Range::FiveMinutes, None).pop().and_then(|point| point.used), Some(7));
        Ok(())
    }

    #[test]
    fn only_an_intact_history_of_the_same_cluster_is_read_and_other_files_are_left_alone() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let open = |cluster| HistoryFile::open(directory.path().join("history"), ClusterId(cluster));
        let (file, mut history) = open(1)?;
        history.record(1000, Default::default(), Some(7), Default::default());
        history.devices.record(1000, [(Device::Host("a".into()), Some(Default::default()))].into());
        file.write(&HistoryFile::encode(&history))?;
        assert_eq!(open(1)?.1, history);
        assert_eq!(open(2)?.1, History::default());

        let mut bytes = fs::read(&file.path)?;
        *bytes.last_mut().expect("not empty") ^= 1;
        fs::write(&file.path, bytes)?;
        assert_eq!(open(1)?.1, History::default());
        fs::write(&file.path, "a master key")?;
        assert!(open(1).is_err());
        Ok(())
    }
}
