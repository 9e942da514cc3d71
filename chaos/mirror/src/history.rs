//! Every state that the applications have produced, as a tree with one node for each write. It knows nothing of layers.

use std::collections::{BTreeMap, BTreeSet};

/// A member of a group, and a block of it.
pub type Place = (usize, u64);
/// The blocks of a group that are not zero.
pub type Image = BTreeMap<Place, u64>;

/// Later versions have higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(usize);

struct Node {
    change: Option<(Version, Place)>,
    image: Image,
    at: u64,
}

#[derive(Default)]
pub struct History(Vec<Node>);

impl History {
    pub fn root(&mut self, image: Image, at: u64) -> Version {
        self.0.push(Node { change: None, image, at });
        Version(self.0.len() - 1)
    }

    pub fn write(&mut self, parent: Version, place: Place, value: u64, at: u64) -> Version {
        let mut image = self.image(parent).clone();
        match value {
            0 => image.remove(&place),
            _ => image.insert(place, value),
        };
        self.0.push(Node { change: Some((parent, place)), image, at });
        Version(self.0.len() - 1)
    }

    pub fn image(&self, version: Version) -> &Image {
        &self.0[version.0].image
    }

    pub fn time(&self, version: Version) -> u64 {
        self.0[version.0].at
    }

    /// The version and its ancestors, newest first.
    pub fn lineage(&self, version: Version) -> impl Iterator<Item = Version> + '_ {
        std::iter::successors(Some(version), |version| self.0[version.0].change.map(|(parent, _)| parent))
    }

    /// The writes that led to `version` and that `other` lacks, newest first.
    pub fn beyond(&self, version: Version, other: Version) -> impl Iterator<Item = Version> + '_ {
        let mut others = self.lineage(other).peekable();
        self.lineage(version).take_while(move |own| {
            while others.next_if(|other| other > own).is_some() {}
            others.peek() != Some(own)
        })
    }

    pub fn includes(&self, version: Version, earlier: Version) -> bool {
        self.beyond(earlier, version).next().is_none()
    }

    pub fn changed_blocks(&self, version: Version, since: Version) -> u64 {
        let changes = self.beyond(version, since).filter_map(|version| self.0[version.0].change);
        changes.map(|(_, place)| place).collect::<BTreeSet<_>>().len() as u64
    }
}
