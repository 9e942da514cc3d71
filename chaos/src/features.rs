//! The features that a seed can combine, and how often each pair of them has met.

use ashlar_types::rng::Rng;
use std::collections::BTreeMap;
use std::fmt;

/// How many of a thousand seeds with the aim `together` have a given feature.
const DRAWN_PERMILLE: u64 = 400;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    Coding,
    Caches,
    Sites,
    Keys,
    Migrations,
    /// Attachments move from one gateway to another.
    Takeovers,
    ClonesOfClones,
    Thick,
    DiskModes,
    Resizing,
    Bin,
    NearlyFull,
    Splits,
    SlowNodes,
    /// A backup of the metadata is restored on the side.
    Restores,
    /// Volumes are primaries, whose peer never answers.
    Mirrors,
    /// A volume goes to the other pool and back, as a tiering schedule moves it.
    Tiering,
    /// The members of a PG fail in turn as the load ends, and some stay down.
    Outages,
    /// The replicated pools that are not stretched are local, and gateways change their hosts.
    Locality,
    /// Snapshots are locked, and something tries to delete them.
    Locks,
    /// A guest uses a volume whose parent is outside the cluster.
    Imports,
    /// The operator changes the replicas, fixes `min_size` or lets it follow, while members fail.
    MinSize,
    /// Reverts are undone, the bin has its default retention, and the leader purges both when a disk fills.
    Undo,
    /// The cluster begins at level 7, and is raised to level 8 under load.
    Raise,
}

impl Feature {
    pub const ALL: [Feature; 24] = {
        use Feature as F;
        [
            F::Coding,
            F::Caches,
            F::Sites,
            F::Keys,
            F::Migrations,
            F::Takeovers,
            F::ClonesOfClones,
            F::Thick,
            F::DiskModes,
            F::Resizing,
            F::Bin,
            F::NearlyFull,
            F::Splits,
            F::SlowNodes,
            F::Restores,
            F::Mirrors,
            F::Tiering,
            F::Outages,
            F::Locality,
            F::Locks,
            F::Imports,
            F::MinSize,
            F::Undo,
            F::Raise,
        ]
    };

    /// An erasure-coded pool cannot be stretched.
    fn excludes(self, other: Feature) -> bool {
        matches!((self, other), (Feature::Coding, Feature::Sites) | (Feature::Sites, Feature::Coding))
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Features(u32);

impl Features {
    /// Draws each feature independently. Of two that exclude each other, either may stay.
    pub(crate) fn draw(rng: &mut Rng) -> Features {
        let mut drawn = Features::default();
        for feature in Feature::ALL {
            let rival = drawn.iter().find(|other| other.excludes(feature));
            if rng.permille(DRAWN_PERMILLE) && (rival.is_none() || rng.one_in(2)) {
                drawn.set(feature, true);
                rival.into_iter().for_each(|rival| drawn.set(rival, false));
            }
        }
        drawn
    }

    pub fn has(self, feature: Feature) -> bool {
        self.0 & 1 << feature as u32 != 0
    }

    pub(crate) fn set(&mut self, feature: Feature, is_on: bool) {
        self.0 = self.0 & !(1 << feature as u32) | u32::from(is_on) << feature as u32;
    }

    fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.into_iter().filter(move |feature| self.has(*feature))
    }
}

impl fmt::Debug for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// For each pair of features that may meet, the number of seeds in which both took effect.
#[derive(Clone, Debug)]
pub struct Pairs(BTreeMap<(Feature, Feature), u64>);

impl Default for Pairs {
    fn default() -> Pairs {
        let all = Feature::ALL.into_iter().flat_map(|one| Feature::ALL.map(|other| (one, other)));
        Pairs(all.filter(|(one, other)| one < other && !one.excludes(*other)).map(|pair| (pair, 0)).collect())
    }
}

impl Pairs {
    pub(crate) fn add(&mut self, used: Features) {
        for ((one, other), count) in &mut self.0 {
            *count += u64::from(used.has(*one) && used.has(*other));
        }
    }

    pub fn missing(&self) -> Vec<(Feature, Feature)> {
        self.0.iter().filter(|(_, count)| **count == 0).map(|(pair, _)| *pair).collect()
    }
}

/// A triangle, whose columns are the features of its rows, in the same order.
impl fmt::Display for Pairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for row in Feature::ALL {
            for column in Feature::ALL.into_iter().filter(|column| *column < row) {
                write!(f, "{:>5} ", self.0.get(&(column, row)).map_or("-".to_owned(), u64::to_string))?;
            }
            writeln!(f, "{row:?}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_draws_cover_every_allowed_pair_and_no_other() {
        let (mut pairs, mut rng) = (Pairs::default(), Rng::new(1));
        assert_eq!(pairs.missing().len(), Feature::ALL.len() * (Feature::ALL.len() - 1) / 2 - 1);
        for drawn in (0..200).map(|_| Features::draw(&mut rng)) {
            assert!(!(drawn.has(Feature::Coding) && drawn.has(Feature::Sites)), "{drawn:?}");
            pairs.add(drawn);
        }
        assert_eq!(pairs.missing(), []);
    }
}
