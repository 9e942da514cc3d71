//! A copy of one cluster's mirrors, kept up to date with lists of changes.

use ashlar_types::Revision;
use ashlar_types::mirror::{Mirror, MirrorId, MirrorList};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) mirrors: BTreeMap<MirrorId, Mirror>,
    /// The last list, without its mirrors.
    pub(crate) list: MirrorList,
}

impl Catalog {
    pub(crate) fn since(&self) -> Revision {
        self.list.revision
    }

    /// Returns false, and starts over, if the changes do not lead to the cluster's state.
    pub(crate) fn apply(&mut self, mut list: MirrorList) -> bool {
        self.mirrors.extend(std::mem::take(&mut list.mirrors).into_iter().map(|mirror| (mirror.id, mirror)));
        let is_complete = list.revision >= self.since() && MirrorList::digest_of(self.mirrors.values()) == list.digest;
        self.list = list;
        if !is_complete {
            *self = Catalog::default();
        }
        is_complete
    }

    pub(crate) fn is_creating(&self, id: MirrorId) -> bool {
        self.list.creating.binary_search(&id).is_ok()
    }

    pub(crate) fn is_changed(&self, id: MirrorId) -> bool {
        self.list.changed.binary_search(&id).is_ok()
    }
}
