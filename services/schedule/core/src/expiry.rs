//! Applies a retention policy to the copies of volumes that are frozen together.

use ashlar_schedule_types::{Retention, Zone};
use std::collections::BTreeSet;

/// Takes each volume's copies, newest first, and returns those that expire. `stamp` gives a copy's set and its time.
///
/// A set stays whole while any volume keeps its part, so sets that lack a volume never push out the complete ones.
pub fn expired<T>(keep: &Retention, zone: &Zone, volumes: Vec<Vec<T>>, stamp: fn(&T) -> (u64, u64)) -> Vec<T> {
    let mut kept = BTreeSet::new();
    for copies in &volumes {
        let keeps = keep.keeps(zone, copies.iter().map(|copy| stamp(copy).1));
        kept.extend(copies.iter().zip(keeps).filter(|(_, is_kept)| *is_kept).map(|(copy, _)| stamp(copy).0));
    }
    volumes.into_iter().flatten().filter(|copy| !kept.contains(&stamp(copy).0)).collect()
}
