//! Which position each copy of an erasure-coded PG has after a restore. Since the backup, members may have come, or left and come back to another
//! one (docs/decisions/061-restoring-metadata.md).
//!
//! X3: no copy gets a position of data that its checksums rule out.
//! X4: checksums don't tell one parity from another. There the backup's word counts, and a copy of which it knows nothing gets none.

use ashlar_types::OsdId;
use ashlar_types::erasure::Coding;
use ashlar_types::survey::RuledOut;
use std::collections::BTreeMap;

/// `copies` agree in all versions; of two for one position the earlier is taken. Those whose position is not found are left out.
pub(super) fn find(backup: &Coding, copies: &[(OsdId, RuledOut)]) -> BTreeMap<OsdId, u8> {
    let (code, k) = (backup.code, backup.code.data());
    let fitting = |at: u8| copies.iter().filter(move |(_, out)| !out.contains(k, at)).map(|(osd, _)| *osd);
    let claiming = |at: u8| fitting(at).filter(move |osd| backup.positions.get(osd) == Some(&at));
    // All fit a position whose blocks are all alike, or are in no stripe.
    let (mut telling, silent): (Vec<u8>, Vec<u8>) = (0..k).partition(|at| fitting(*at).count() < copies.len());
    telling.sort_by_key(|at| fitting(*at).count());

    let mut found = Found::default();
    telling.iter().for_each(|at| found.fill(*at, claiming(*at).chain(fitting(*at))));
    (0..code.shards()).for_each(|at| found.fill(at, claiming(at)));
    // Any copy can be read there, but only the right one helps to decode another position.
    if telling.iter().all(|at| found.has(*at)) {
        silent.iter().for_each(|at| found.fill(*at, fitting(*at)));
    }
    if code.parity() == 1 {
        found.fill(k, fitting(k).filter(|osd| telling.iter().all(|at| fitting(*at).all(|other| other != *osd))));
    }
    found.0
}

#[derive(Default)]
struct Found(BTreeMap<OsdId, u8>);

impl Found {
    fn has(&self, position: u8) -> bool {
        self.0.values().any(|taken| *taken == position)
    }

    /// If it is vacant, with the first that has no position yet.
    fn fill(&mut self, position: u8, mut candidates: impl Iterator<Item = OsdId>) {
        if let Some(osd) = candidates.find(|osd| !self.0.contains_key(osd)).filter(|_| !self.has(position)) {
            self.0.insert(osd, position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::erasure::Code;

    /// In the backup, OSD `n` has position `n`. `copies`: OSDs, with the positions of data that they fit. Gives the OSD at each position.
    fn found(code: &str, copies: &[(u32, &[u8])]) -> Vec<Option<u32>> {
        let code: Code = code.parse().expect("a code");
        let positions = (0..code.shards()).map(|at| (OsdId(at.into()), at)).collect();
        let copy = |(osd, fits): &(u32, &[u8])| {
            let mut out = RuledOut::default();
            (0..code.data()).filter(|at| !fits.contains(at)).for_each(|at| out.insert(code.data(), at));
            (OsdId(*osd), out)
        };
        let found = find(&Coding { code, positions, is_salvaged: false }, &copies.iter().map(copy).collect::<Vec<_>>());
        (0..code.shards()).map(|at| found.iter().find(|(_, has)| **has == at).map(|(osd, _)| osd.0)).collect()
    }

    #[test]
    fn members_that_have_changed_places_are_found_where_they_are() {
        assert_eq!(found("2+1", &[(0, &[1]), (1, &[]), (2, &[0])]), [2, 0, 1].map(Some));
    }

    #[test]
    fn a_single_parity_is_the_copy_that_has_no_data() {
        assert_eq!(found("2+1", &[(7, &[1]), (8, &[1]), (9, &[])]), [None, Some(7), Some(9)]);
    }

    #[test]
    fn of_several_parities_only_those_count_that_the_backup_knows() {
        assert_eq!(found("2+2", &[(3, &[]), (7, &[]), (8, &[1]), (9, &[0])]), [Some(9), Some(8), None, Some(3)]);
    }

    #[test]
    fn where_checksums_tell_nothing_the_backup_counts_and_newcomers_fill_the_gaps() {
        assert_eq!(found("2+1", &[(9, &[0, 1]), (2, &[0, 1]), (1, &[0, 1])]), [9, 1, 2].map(Some));
    }

    #[test]
    fn nothing_is_guessed_that_decoding_would_rely_on() {
        assert_eq!(found("2+2", &[(2, &[1]), (3, &[1])]), [None, None, Some(2), Some(3)]);
        assert_eq!(found("2+2", &[(2, &[1]), (9, &[1])]), [None, None, Some(2), None]);
    }
}
