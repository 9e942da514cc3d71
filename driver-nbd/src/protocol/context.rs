//! Metadata contexts: which there are, which of them a query means, and what each says of an extent ("Metadata querying").

use super::spec::*;
use ashlar_types::{LayerExtent, LayerId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// An earlier state of an export, since which it can tell what has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub name: String,
    /// Its top layer. Whatever was written later lies in layers with larger ids, and nothing else does.
    pub layer: LayerId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Context {
    /// `base:allocation`
    Allocation,
    /// `qemu:allocation-depth`
    Depth,
    /// `ashlar:changed-since:SNAPSHOT` and `qemu:dirty-bitmap:SNAPSHOT`, by [`Snapshot::layer`].
    ChangedSince(LayerId),
}

impl Context {
    /// The status flags of an extent.
    pub(super) fn flags(self, extent: &LayerExtent) -> u32 {
        match self {
            Context::Allocation => allocation_flags(extent.has_data, !extent.has_data),
            Context::Depth => extent.layer.map_or(0, |layer| layer.depth.saturating_add(1)),
            Context::ChangedSince(top) if extent.layer.is_some_and(|layer| layer.id > top) => NBD_STATE_DIRTY,
            Context::ChangedSince(_) => 0,
        }
    }
}

pub(super) fn allocation_flags(allocated: bool, zero: bool) -> u32 {
    let (hole, zero) = (if allocated { 0 } else { NBD_STATE_HOLE }, if zero { NBD_STATE_ZERO } else { 0 });
    hole | zero
}

/// Some of the contexts that a connection has selected. A context's id is its place among those, counted from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContextIds(u32);

const _: () = assert!(CONTEXTS_MAX < u32::BITS as usize);

impl ContextIds {
    pub fn all(selected: &[Context]) -> ContextIds {
        ContextIds((1 << selected.len().min(CONTEXTS_MAX)) - 1)
    }

    /// `None`: one of them is "duplicate or unknown".
    pub(super) fn filter(selected: &[Context], mut ids: impl Iterator<Item = u32>) -> Option<ContextIds> {
        let known = ContextIds::all(selected).0;
        let add = |chosen: u32, id: u32| {
            let bit = 1u32.checked_shl(id.checked_sub(1)?)?;
            (known & !chosen & bit != 0).then_some(chosen | bit)
        };
        ids.try_fold(0, add).map(ContextIds)
    }

    pub fn count(self) -> usize {
        self.0.count_ones() as usize
    }

    /// If these are all dirty bitmaps, the layer at and below which none of them shows a change.
    pub fn oldest_snapshot(self, selected: &[Context]) -> Option<LayerId> {
        let layer = |(_, context)| if let Context::ChangedSince(layer) = context { Some(layer) } else { None };
        // `None` is the least.
        self.of(selected).map(layer).min()?
    }

    pub(super) fn of(self, selected: &[Context]) -> impl Iterator<Item = (u32, Context)> {
        (1..).zip(selected.iter().copied().take(CONTEXTS_MAX)).filter(move |(id, _)| self.0 & 1 << (id - 1) != 0)
    }
}

/// The queries of one `NBD_OPT_LIST_META_CONTEXT` or `NBD_OPT_SET_META_CONTEXT`.
#[derive(Debug)]
pub(super) struct Queries {
    pub is_list: bool,
    pub texts: BTreeSet<Vec<u8>>,
}

impl Queries {
    /// The contexts that are meant, with their names. Queries of other namespaces, and of other leaves of ours, mean none.
    pub fn matches(&self, snapshots: &[Snapshot]) -> Vec<(String, Context)> {
        let fixed = [(BASE_ALLOCATION, Context::Allocation), (ALLOCATION_DEPTH, Context::Depth)];
        let fixed = fixed.map(|(name, context)| (name.to_owned(), context));
        let changes = [CHANGED_SINCE, DIRTY_BITMAP].into_iter().flat_map(|prefix| {
            snapshots.iter().map(move |since| (format!("{prefix}{}", since.name), Context::ChangedSince(since.layer)))
        });
        fixed.into_iter().chain(changes).filter(|(name, _)| self.means(name)).collect()
    }

    /// Finding snapshots may take time or fail, which a client that asks for none must not feel.
    pub fn may_mean_snapshots(&self) -> bool {
        let is_meant =
            |prefix: &&str| self.means(prefix) || self.texts.iter().any(|t| t.starts_with(prefix.as_bytes()));
        [CHANGED_SINCE, DIRTY_BITMAP].iter().any(is_meant)
    }

    /// In a list, no query at all means everything, and one that ends at a colon everything that begins so.
    fn means(&self, name: &str) -> bool {
        let has = |text: &str| self.texts.contains(text.as_bytes());
        let has_wildcard = || name.match_indices(':').any(|(at, _)| has(&name[..=at]));
        has(name) || (self.is_list && (self.texts.is_empty() || has_wildcard()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_for_nothing_but_bitmaps_can_skip_layers() {
        let selected = [Context::ChangedSince(LayerId(5)), Context::Allocation, Context::ChangedSince(LayerId(3))];
        let oldest = |ids: &[u32]| ContextIds::filter(&selected, ids.iter().copied())?.oldest_snapshot(&selected);
        assert_eq!([oldest(&[1]), oldest(&[1, 3]), oldest(&[1, 2])], [Some(LayerId(5)), Some(LayerId(3)), None]);
    }
}
