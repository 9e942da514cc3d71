//! What each sector of a volume must hold. A sector says {volume, LBA, session, sequence} of its write and ends with its CRC32C, so one that is
//! lost, late, torn, or another's is told apart from the right one.

use super::{HostsError, Result};
use ashlar_types::Crc;
use std::collections::BTreeMap;

pub(crate) const SECTOR: usize = 512;
const CRC_AT: usize = SECTOR - 4;

/// Names a write; the default stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub session: u64,
    pub sequence: u64,
}

#[derive(Debug)]
pub(crate) struct Oracle {
    volume: u64,
    /// Of each sector that was written: its last acknowledged write, and later ones that were never answered.
    possible: BTreeMap<u64, Vec<Stamp>>,
}

impl Oracle {
    pub(crate) fn new(volume: u64) -> Oracle {
        Oracle { volume, possible: BTreeMap::new() }
    }

    fn sector(&self, lba: u64, stamp: Stamp) -> [u8; SECTOR] {
        if stamp == Stamp::default() {
            return [0; SECTOR];
        }
        let mut bytes = [(lba ^ stamp.sequence) as u8; SECTOR];
        bytes[..32]
            .copy_from_slice([self.volume, lba, stamp.session, stamp.sequence].map(u64::to_le_bytes).as_flattened());
        let crc = Crc::of(&bytes[..CRC_AT]);
        bytes[CRC_AT..].copy_from_slice(&crc.0.to_le_bytes());
        bytes
    }

    /// The data of a write that is about to be sent.
    pub(crate) fn begin_write(&mut self, first: u64, count: u64, stamp: Stamp) -> Vec<u8> {
        let mut data = Vec::new();
        for lba in first..first + count {
            self.possible.entry(lba).or_insert_with(|| vec![Stamp::default()]).push(stamp);
            data.extend_from_slice(&self.sector(lba, stamp));
        }
        data
    }

    pub(crate) fn on_acknowledged(&mut self, first: u64, count: u64, stamp: Stamp) {
        self.possible.range_mut(first..first + count).for_each(|(_, stamps)| stamps.retain(|other| *other == stamp));
    }

    /// What is read once must stay: the session of an unanswered write is fenced before another one reads.
    pub(crate) fn on_read(&mut self, first: u64, data: &[u8]) -> Result<()> {
        for (lba, found) in (first..).zip(data.chunks(SECTOR)) {
            let possible = self.possible.get(&lba).cloned().unwrap_or_else(|| vec![Stamp::default()]);
            let Some(stamp) = possible.iter().find(|stamp| self.sector(lba, **stamp) == found) else {
                return Err(HostsError::WrongData {
                    volume: self.volume,
                    lba,
                    found: describe(found),
                    expected: format!("{possible:?}"),
                });
            };
            self.on_acknowledged(lba, 1, *stamp);
        }
        Ok(())
    }
}

fn describe(sector: &[u8]) -> String {
    let [volume, lba, session, sequence] =
        [0, 8, 16, 24].map(|at| u64::from_le_bytes(sector[at..at + 8].try_into().expect("8 bytes")));
    let crc = if Crc::of(&sector[..CRC_AT]).0.to_le_bytes() == sector[CRC_AT..] { "right" } else { "wrong" };
    format!("volume {volume}, LBA {lba}, session {session}, sequence {sequence} with a {crc} CRC")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_misplaced_foreign_torn_and_late_writes_are_found() {
        let (mut oracle, stamp) = (Oracle::new(1), |sequence| Stamp { session: 1, sequence });
        let [old, new] = [1, 2].map(|sequence| oracle.begin_write(7, 1, stamp(sequence)));
        oracle.on_acknowledged(7, 1, stamp(2));
        let torn = [&new[..256], &old[256..]].concat();
        for wrong in [old, torn, vec![0; SECTOR], Oracle::new(2).begin_write(7, 1, stamp(2))] {
            assert!(oracle.on_read(7, &wrong).is_err());
        }
        assert!(oracle.on_read(8, &new).is_err());
        let unanswered = oracle.begin_write(7, 1, stamp(3));
        assert!(oracle.on_read(7, &new).is_ok());
        assert!(oracle.on_read(7, &unanswered).is_err(), "it was seen not to be there");
    }
}
