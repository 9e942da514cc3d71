//! The size that a volume is changed to: `20GiB`, or `+1GiB` for so much more than it has.

use ashlar_types::control::VolumeInfo;
use ashlar_types::{SizeError, parse_size};
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewSize {
    Total(u64),
    More(u64),
}

impl NewSize {
    /// The size for a volume that has `now` bytes. The metadata service refuses one that is too large.
    pub fn given(self, now: u64) -> u64 {
        match self {
            NewSize::Total(size) => size,
            NewSize::More(more) => now.saturating_add(more),
        }
    }

    /// The same, rounded up to the volume's sector size.
    pub fn for_volume(self, volume: &VolumeInfo) -> u64 {
        volume.properties.sector_size.round_up(self.given(volume.size))
    }
}

impl FromStr for NewSize {
    type Err = SizeError;

    fn from_str(text: &str) -> Result<NewSize, SizeError> {
        match text.trim_start().strip_prefix('+') {
            Some(more) => parse_size(more).map(NewSize::More),
            None => parse_size(text).map(NewSize::Total),
        }
    }
}
