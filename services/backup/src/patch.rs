//! Decides which objects of a changed piece stay, and which slices go into a new one.

use crate::manifest::Hash;
use crate::object::Index;
use crate::page::OBJECTS_MAX;

/// The slices that a restore reads for every 100 that the piece has.
const READ_PERCENT_MAX: usize = 150;
/// A piece that has reached that limit goes well below it, or each of the next backups would merge again.
const READ_PERCENT_AFTER_MERGE: usize = 125;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Patch {
    /// How many of the oldest objects stay.
    pub kept: usize,
    pub slices: Vec<(u16, Hash)>,
}

/// `earlier` are the indexes of the piece's objects, oldest first. `hashes` are those of all its present slices.
pub(crate) fn plan(earlier: &[Index], hashes: &[Hash]) -> Patch {
    let mut below = vec![Hash::ZEROES; hashes.len()];
    let differing = |below: &[Hash]| {
        let pairs = (0..).zip(hashes.iter().zip(below));
        Vec::from_iter(pairs.filter(|(_, (new, old))| new != old).map(|(number, (new, _))| (number, *new)))
    };
    // The new object for each number of objects that stay.
    let mut patches = vec![differing(&below)];
    for index in earlier {
        index.overlay(&mut below);
        patches.push(differing(&below));
    }
    let stored = |kept: usize| patches[kept].iter().filter(|(_, hash)| *hash != Hash::ZEROES).count();
    let read =
        |kept: usize| earlier[..kept].iter().map(|index| index.with_data().count()).sum::<usize>() + stored(kept);
    let mut kept = earlier.len();
    if kept >= OBJECTS_MAX {
        kept = OBJECTS_MAX - 1;
        // Merging objects of a similar size copies each slice only a logarithmic number of times.
        while kept > 1 && earlier[kept - 1].slices.len() <= patches[kept].len() {
            kept -= 1;
        }
    }
    if read(kept) * 100 > stored(0) * READ_PERCENT_MAX {
        kept = (0..kept).rfind(|kept| read(*kept) * 100 <= stored(0) * READ_PERCENT_AFTER_MERGE).unwrap_or(0);
    }
    // An object that saves nothing goes, as one does whose slices have all changed again.
    let kept = (0..=kept).min_by_key(|kept| stored(*kept)).unwrap_or(0);
    Patch { kept, slices: patches.swap_remove(kept) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::{SLICE_BYTES, assemble, hash_slices, pack};

    const SLICES: usize = 128;

    /// Backs a piece up 100 times, and returns the slices that were stored for each that has changed.
    fn amplification(mut changed: impl FnMut(usize) -> Vec<(usize, u8)>) -> f64 {
        let mut piece = vec![255; SLICES * SLICE_BYTES];
        let (mut objects, mut stored, mut changes) = (Vec::<(Index, bytes::Bytes)>::new(), 0, 0);
        for day in 0..=100 {
            for (slice, byte) in if day > 0 { changed(day) } else { Vec::new() } {
                piece[slice * SLICE_BYTES..][..SLICE_BYTES].fill(byte);
                changes += 1;
            }
            let hashes = hash_slices(&piece);
            let patch = plan(&Vec::from_iter(objects.iter().map(|(index, _)| index.clone())), &hashes);
            objects.truncate(patch.kept);
            if !patch.slices.is_empty() {
                let (index, frames) = pack(&piece, patch.slices, 0);
                stored += if day > 0 { index.with_data().count() } else { 0 };
                let data = index.unpack(frames.into(), piece.len()).unwrap();
                objects.push((index, data));
            }
            assert!(assemble(&objects, piece.len()) == piece, "day {day}");
            let read: usize = objects.iter().map(|(index, _)| index.with_data().count()).sum();
            let live = hashes.iter().filter(|hash| **hash != Hash::ZEROES).count();
            assert!(objects.len() <= OBJECTS_MAX && read * 2 <= live * 3, "day {day}: {read} for {live}");
        }
        stored as f64 / f64::from(changes)
    }

    #[test]
    fn a_slice_that_changes_daily_is_stored_once_a_day() {
        assert!(amplification(|day| vec![(5, day as u8)]) <= 1.0);
    }

    #[test]
    fn scattered_changes_and_discards_are_stored_a_few_times_and_restores_stay_bounded() {
        for (each_day, discards_every) in [(1, usize::MAX), (5, usize::MAX), (40, usize::MAX), (5, 3)] {
            let mut seed = 1usize;
            let change = |day: usize| {
                Vec::from_iter((0..each_day).map(|_| {
                    seed = (seed * 1_103_515_245 + 12_345) % (1 << 31);
                    ((seed >> 16) % SLICES, if (seed >> 8).is_multiple_of(discards_every) { 0 } else { day as u8 })
                }))
            };
            let found = amplification(change);
            assert!(found <= 5.0, "{each_day} changes a day: {found}");
        }
    }
}
