//! The fence table: each PG's fences and sessions, which grow with the number of volumes. A checkpoint writes only those
//! that have changed, and a refresh (table.rs). Its keys are the PG, the kind of record, and a layer, volume or session id.

use super::api::PgState;
use super::state::{PgMem, State};
use super::table::NewSegment;
use crate::format::FormatError;
use crate::format::checkpoint::PgChanges;
use crate::format::table::{Cursor, Table};
use ashlar_types::view::Fences;
use ashlar_types::{FlatMap, LayerId, PgId, PoolId, SessionId, VolumeId};
use std::collections::BTreeMap;
use std::ops::Bound::Included;

const RANGES: u64 = 0;
const FLOORS: u64 = 1;
const SESSIONS: u64 = 2;
/// Floors or sessions in one record of a refresh.
const ITEMS_PER_RECORD: usize = 64;
/// About the size of a floor or a session.
const ITEM_BYTES: usize = 48;
const RANGES_PER_ITEM: usize = 3;
const RANGES_PER_RECORD: usize = RANGES_PER_ITEM * ITEMS_PER_RECORD;

/// What has changed in a PG since the last checkpoint began.
#[derive(Debug, Default)]
pub(super) struct Unsaved {
    pub fences: Fences,
    sessions: FlatMap<SessionId, ()>,
    /// Saves most writes a lookup in `sessions`.
    last_session: Option<SessionId>,
}

impl Unsaved {
    /// The session has begun, changed or ended.
    #[inline]
    pub(super) fn session(&mut self, id: SessionId) {
        if self.last_session.replace(id) != Some(id) {
            self.sessions.insert(id, ());
        }
    }

    pub(super) fn all_of(state: &PgState) -> Unsaved {
        let mut all = Unsaved { fences: state.fences.clone(), ..Unsaved::default() };
        state.sessions.keys().for_each(|id| all.session(*id));
        all
    }
}

/// Takes what has changed, for a checkpoint that begins now. Returns `None` if the table needs no new segment.
pub(super) fn next_segment(state: &mut State, table: &Table, reserve: u64) -> Option<NewSegment> {
    let (mut changes, mut items) = (Vec::new(), 0);
    for (pg, mem) in state.pgs.iter_mut() {
        let Unsaved { fences, sessions, .. } = std::mem::take(&mut mem.unsaved);
        items += 1 + mem.state.fences.floors.len() + mem.state.sessions.len();
        items += mem.state.fences.retired.ranges().len() / RANGES_PER_ITEM;
        if !state.is_format_2 || (fences.is_empty() && sessions.is_empty()) {
            continue;
        }
        let mut record = PgChanges { pg: *pg, ..PgChanges::default() };
        if !state.skips_fence_changes {
            record.state.fences = fences;
        }
        for id in sessions.keys() {
            match mem.state.sessions.get(id) {
                Some(session) => record.state.sessions.extend([(*id, session.clone())]),
                None => record.ended_sessions.push(*id),
            }
        }
        record.encode(&mut changes);
    }
    if !state.is_format_2 || (changes.is_empty() && table.is_complete()) {
        return None;
    }
    let budget = table.refresh_bytes(changes.len(), items * ITEM_BYTES, reserve);
    let (mut refresh, mut at) = (Vec::new(), table.end);
    while at < table.end.next_lap() && refresh.len() < budget {
        at = refresh_next(state, at, &mut refresh);
    }
    Some(NewSegment::new(table, changes, refresh, at))
}

/// Encodes the next few items from `at` on, and returns where to continue.
fn refresh_next(state: &State, at: Cursor, out: &mut Vec<u8>) -> Cursor {
    let from = PgId { pool: PoolId((at.key[0] >> 32) as u32), index: at.key[0] as u32 };
    let Some((pg, PgMem { state, .. })) = state.pgs.iter_from(Included(from)).next() else { return at.wrapped() };
    let pg_key = u64::from(pg.pool.0) << 32 | u64::from(pg.index);
    let [_, kind, id] = if *pg == from { at.key } else { [pg_key, RANGES, 0] };
    let mut part = PgState::default();
    let key = match kind {
        RANGES => {
            if id == 0 {
                part.fences.gone = state.fences.gone.clone();
            }
            // The range that began at the cursor may have been joined to an earlier one since.
            let mut ranges = state.fences.retired.touching(LayerId(id), LayerId(u64::MAX));
            ranges.by_ref().take(RANGES_PER_RECORD).for_each(|(first, last)| part.fences.retired.insert(first, last));
            ranges.next().map_or([pg_key, FLOORS, 0], |(next, _)| [pg_key, RANGES, next.0])
        }
        FLOORS => copy_from(&state.fences.floors, VolumeId(id), &mut part.fences.floors)
            .map_or([pg_key, SESSIONS, 0], |next| [pg_key, FLOORS, next.0]),
        _ => copy_from(&state.sessions, SessionId(id), &mut part.sessions)
            .map_or([pg_key + 1, RANGES, 0], |next| [pg_key, SESSIONS, next.0]),
    };
    if part != PgState::default() {
        PgChanges { pg: *pg, state: part, ended_sessions: Vec::new() }.encode(out);
    }
    Cursor { key, ..at }
}

/// Copies one record's worth of entries, and returns the key of the next.
fn copy_from<K: Ord + Copy, V: Clone>(all: &BTreeMap<K, V>, first: K, part: &mut BTreeMap<K, V>) -> Option<K> {
    let mut entries = all.range(first..);
    part.extend(entries.by_ref().take(ITEMS_PER_RECORD).map(|(key, value)| (*key, value.clone())));
    entries.next().map(|(key, _)| *key)
}

/// Applies one segment to a checkpoint's PGs, which are sorted.
pub(super) fn apply(mut segment: &[u8], pgs: &mut [(PgId, PgState)]) -> Result<(), FormatError> {
    while !segment.is_empty() {
        let PgChanges { pg, state, ended_sessions } = PgChanges::decode(&mut segment)?;
        let at = pgs.binary_search_by_key(&pg, |(pg, _)| *pg);
        let known = &mut pgs[at.map_err(|_| FormatError::Invalid("fences of a PG that does not exist"))?].1;
        known.fences.raise(&state.fences);
        known.sessions.extend(state.sessions);
        for id in ended_sessions {
            known.sessions.remove(&id);
        }
    }
    Ok(())
}
