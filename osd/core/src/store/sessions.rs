//! The retry ids of a PG (R10). It has a session for each volume that writes to it, so an index finds the few sessions
//! that a barrier, a merge or a push concerns.

use super::api::{PgState, SessionState};
use super::state::PgMem;
use ashlar_types::view::Fences;
use ashlar_types::{ChunkId, LayerId, OpId, OpNumber, SessionId, Version, VolumeId};
use ashlar_wire::{RetryId, WriteMeta};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SessionIndex {
    by_volume: BTreeSet<(VolumeId, SessionId)>,
    /// By the layers of the writes that a session remembers.
    by_layer: BTreeSet<(LayerId, SessionId)>,
    /// Sessions that were already fenced when a late write or a push brought them.
    fenced: BTreeSet<SessionId>,
}

impl SessionIndex {
    pub(super) fn of(state: &PgState) -> SessionIndex {
        let mut index = SessionIndex::default();
        for (id, session) in &state.sessions {
            index.add_volume(*id, session, &state.fences);
            index.by_layer.extend(session.writes.values().map(|(chunk, _)| (chunk.layer, *id)));
        }
        index
    }

    fn add_volume(&mut self, id: SessionId, session: &SessionState, fences: &Fences) {
        self.by_volume.insert((session.volume, id));
        if is_fenced(session, fences) {
            self.fenced.insert(id);
        }
    }

    fn remove_volume(&mut self, id: SessionId, session: &SessionState) {
        self.by_volume.remove(&(session.volume, id));
        self.fenced.remove(&id);
    }

    /// The session has gained or lost writes to this layer.
    fn update_layer(&mut self, id: SessionId, session: &SessionState, layer: LayerId) {
        if session.writes.values().any(|(chunk, _)| chunk.layer == layer) {
            self.by_layer.insert((layer, id));
        } else {
            self.by_layer.remove(&(layer, id));
        }
    }
}

fn is_fenced(session: &SessionState, fences: &Fences) -> bool {
    fences.fences(session.volume, session.attachment, session.generation)
}

/// The entries of an index whose keys are in a range.
pub(crate) fn sessions_in<K: Ord + Copy>(
    index: &BTreeSet<(K, SessionId)>,
    keys: RangeInclusive<K>,
) -> impl Iterator<Item = (K, SessionId)> {
    index.range((*keys.start(), SessionId(0))..=(*keys.end(), SessionId(u64::MAX))).copied()
}

impl PgMem {
    pub(super) fn remember_id(&mut self, id: &RetryId, ids_max: Option<usize>) {
        let (key, layer, index) = (id.op.session, id.chunk.layer, &mut self.session_index);
        self.unsaved.session(key);
        let session = self.state.sessions.entry(key).or_insert_with(|| {
            let RetryId { volume, attachment, generation, .. } = *id;
            let (lowest_unanswered, writes) = (OpNumber(0), BTreeMap::new());
            let session = SessionState { volume, attachment, generation, lowest_unanswered, writes };
            index.add_volume(key, &session, &self.state.fences);
            session
        });
        // A session that migrates back into this pool comes with a newer volume id, and must not be forgotten with the
        // older one.
        if id.volume > session.volume {
            index.remove_volume(key, session);
            session.volume = id.volume;
            index.add_volume(key, session, &self.state.fences);
        }
        // Nearly every write goes to the same layer as the last one, and leaves the index as it is.
        let mut changed: SmallVec<LayerId, 2> = SmallVec::new();
        let was_indexed = session.writes.last_key_value().is_some_and(|(_, (chunk, _))| chunk.layer == layer);
        if id.lowest_unanswered > session.lowest_unanswered {
            session.lowest_unanswered = id.lowest_unanswered;
            while let Some(answered) = session.writes.first_entry().filter(|first| *first.key() < id.lowest_unanswered)
            {
                let (chunk, _) = answered.remove();
                if chunk.layer != layer {
                    changed.push(chunk.layer);
                }
            }
        }
        let is_kept = id.op.number >= session.lowest_unanswered;
        if is_kept && let Some((replaced, _)) = session.writes.insert(id.op.number, (id.chunk, id.version)) {
            changed.push(replaced.layer);
        }
        while ids_max.is_some_and(|max| session.writes.len() > max) {
            changed.extend(session.writes.pop_first().map(|(_, (chunk, _))| chunk.layer));
        }
        if !(was_indexed && is_kept) {
            index.update_layer(key, session, layer);
        }
        changed.iter().for_each(|layer| index.update_layer(key, session, *layer));
    }

    pub(super) fn forget_id(&mut self, write: &WriteMeta) {
        let id = write.op.session;
        let Some(session) = self.state.sessions.get_mut(&id) else { return };
        if session.writes.get(&write.op.number) == Some(&(write.chunk, write.version)) {
            session.writes.remove(&write.op.number);
            self.session_index.update_layer(id, session, write.chunk.layer);
            self.unsaved.session(id);
        }
    }

    /// Forgets the retry ids of writes to some chunks of these layers.
    pub(super) fn forget_ids(&mut self, layers: RangeInclusive<LayerId>, is_of: impl Fn(ChunkId) -> bool) {
        for (layer, id) in sessions_in(&self.session_index.by_layer, layers).collect::<Vec<_>>() {
            let session = self.state.sessions.get_mut(&id).expect("it is indexed");
            let before = session.writes.len();
            session.writes.retain(|_, (chunk, _)| chunk.layer != layer || !is_of(*chunk));
            if session.writes.len() < before {
                self.session_index.update_layer(id, session, layer);
                self.unsaved.session(id);
            }
        }
    }

    /// A repeated write to a chunk that a merge has taken over must still be recognised.
    pub(super) fn move_ids(&mut self, below: ChunkId, to: (ChunkId, Version)) {
        for (_, id) in sessions_in(&self.session_index.by_layer, below.layer..=below.layer).collect::<Vec<_>>() {
            let session = self.state.sessions.get_mut(&id).expect("it is indexed");
            for at in session.writes.values_mut().filter(|at| at.0 == below) {
                *at = to;
                self.unsaved.session(id);
            }
            for layer in [below.layer, to.0.layer] {
                self.session_index.update_layer(id, session, layer);
            }
        }
    }

    pub(super) fn ids_of(&self, chunk: ChunkId) -> Vec<RetryId> {
        let mut ids = Vec::new();
        for (_, id) in sessions_in(&self.session_index.by_layer, chunk.layer..=chunk.layer) {
            let SessionState { volume, attachment, generation, lowest_unanswered, ref writes } =
                self.state.sessions[&id];
            ids.extend(writes.iter().filter(|(_, at)| at.0 == chunk).map(|(number, (_, version))| {
                let (op, version) = (OpId { session: id, number: *number }, *version);
                RetryId { op, lowest_unanswered, chunk, version, volume, attachment, generation }
            }));
        }
        ids
    }

    /// Forgets the sessions that are fenced, now that the fences have been raised by `raised`.
    pub(super) fn end_fenced_sessions(&mut self, raised: &Fences) {
        let index = &mut self.session_index;
        let mut candidates = std::mem::take(&mut index.fenced);
        candidates
            .extend(raised.volumes().flat_map(|volumes| sessions_in(&index.by_volume, volumes)).map(|(_, id)| id));
        for id in candidates {
            if !is_fenced(&self.state.sessions[&id], &self.state.fences) {
                continue;
            }
            let session = self.state.sessions.remove(&id).expect("it is indexed");
            index.remove_volume(id, &session);
            for (chunk, _) in session.writes.values() {
                index.by_layer.remove(&(chunk.layer, id));
            }
            self.unsaved.session(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{AttachmentId, ChunkIndex, Generation, IdSet};

    fn id(volume: u64, number: u64, layer: u64) -> RetryId {
        RetryId {
            op: OpId { session: SessionId(volume), number: OpNumber(number) },
            lowest_unanswered: OpNumber(number),
            chunk: ChunkId { layer: LayerId(layer), index: ChunkIndex(0) },
            version: Version::from_bits(number),
            volume: VolumeId(volume),
            attachment: AttachmentId(1),
            generation: Generation(1),
        }
    }

    #[test]
    fn a_dropped_chunk_looks_only_at_the_writes_to_its_layer() {
        let mut mem = PgMem::default();
        for volume in 1..=1000 {
            mem.remember_id(&id(volume, 1, 5000 + volume), None);
            mem.remember_id(&id(volume, 2, volume), None);
        }
        assert_eq!(mem.session_index.by_layer.len(), 1000, "answered writes leave the index");
        assert_eq!(mem.ids_of(id(7, 2, 7).chunk), [id(7, 2, 7)]);
        let seen = std::cell::Cell::new(0);
        mem.forget_ids(LayerId(7)..=LayerId(7), |_| seen.replace(seen.get() + 1) == 0);
        assert_eq!((seen.get(), mem.ids_of(id(7, 2, 7).chunk)), (1, vec![]));
        assert_eq!(mem.session_index, SessionIndex::of(&mem.state));
    }

    #[test]
    fn a_session_that_arrives_after_its_fence_ends_with_the_next_barrier_of_any_volume() {
        let gone = |volume| Fences { gone: IdSet::range(VolumeId(volume), VolumeId(volume)), ..Fences::default() };
        let mut mem = PgMem::default();
        mem.state.fences.raise(&gone(1));
        (1..=3).for_each(|volume| mem.remember_id(&id(volume, 1, volume), None));
        mem.state.fences.raise(&gone(3));
        mem.end_fenced_sessions(&gone(3));
        assert!(mem.state.sessions.keys().eq([&SessionId(2)]));
        assert_eq!(mem.session_index, SessionIndex::of(&mem.state));
    }
}
