//! Erasure-coded pools: which member of a PG keeps which shard, and that enough of them stay in sync
//! (docs/internals/replication.md#erasure-coding).
//! C1: `in_sync` has at least `k` members, down if need be: fewer can read nothing, and a write to them could never be decoded. Only an
//!     operator who accepts the loss makes them fewer (abandon.rs); the PG is *salvaged* then, and serves nobody until others have joined.
//! C2: each member has a position and keeps it while it is one. Those in sync differ in it, and so do those that stay.
//! C3: a member that is leaving has the position of one that stays, and goes when that one is in sync.

use crate::state::{ClusterState, Command, Outcome, Revised, changed, invalid, wrong_state};
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::erasure::{Code, Coding};
use ashlar_types::layout::{PgMove, PoolSpec};
use ashlar_types::view::PgConfig;
use ashlar_types::{OsdId, PgId, PoolId, Revision};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Codings {
    pub(in crate::state) pgs: BTreeMap<PgId, Revised<Coding>>,
    /// Of the last change of any.
    pub(in crate::state) modified: Revision,
}

impl ClusterState {
    /// The command that makes this pool, for the leader to propose. With fewer than `k + m` OSDs positions stay vacant until there are more.
    pub fn plan_coded_pool(&self, spec: PoolSpec, code: Code) -> Result<Command, ControlError> {
        let osds = self.check_pool(&spec, Some(code))?;
        let members = self.place_new(&spec, crate::state::placement::pools::pool::pg_count(osds.len(), spec.replicas));
        Ok(Command::PoolPlaced { spec: Box::new(spec), code: Some(code), members })
    }

    pub(in crate::state) fn coded_pool_placed(&mut self, spec: PoolSpec, code: Code, map: Vec<Vec<OsdId>>) -> Outcome {
        let reply = self.pool_placed(spec, Some(code), map.clone())?;
        let ControlReply::Pool(pool) = &reply else { unreachable!("a pool was made") };
        for (index, members) in (0..).zip(map) {
            self.set_coding(PgId { pool: pool.id, index }, first_coding(code, &members));
        }
        Ok(reply)
    }

    pub(in crate::state) fn coding(&self, pg: PgId) -> Option<&Coding> {
        self.placement.codings.pgs.get(&pg).map(|coding| &coding.value)
    }

    /// `None`: it is replicated.
    pub(in crate::state) fn code_of(&self, pool: PoolId) -> Option<Code> {
        self.coding(PgId { pool, index: 0 }).map(|coding| coding.code)
    }

    /// R2, C1: so many members of each of its PGs stay in sync whatever befalls them.
    pub(in crate::state) fn in_sync_min(&self, pool: PoolId) -> usize {
        self.code_of(pool).map_or(1, |code| code.data().into())
    }

    /// What so many bytes of a volume take of all disks together.
    pub(in crate::state) fn raw_bytes(&self, pool: PoolId, bytes: u64) -> u64 {
        scale(bytes, self.placement.pools[&pool].value.info.replicas.into(), self.in_sync_min(pool) as u64)
    }

    /// The other way round.
    pub(in crate::state) fn usable_bytes(&self, pool: PoolId, raw: u64) -> u64 {
        scale(raw, self.in_sync_min(pool) as u64, self.placement.pools[&pool].value.info.replicas.into())
    }

    pub(in crate::state) fn codings_since(&self, revision: Revision) -> BTreeMap<PgId, Coding> {
        let Codings { pgs, modified } = &self.placement.codings;
        if *modified > revision { changed(pgs, revision, Coding::clone) } else { BTreeMap::new() }
    }

    /// Goes with a change of the PG's configuration.
    pub(in crate::state) fn set_coding(&mut self, pg: PgId, value: Coding) {
        if self.coding(pg) != Some(&value) {
            let modified = self.touch_view();
            self.placement.codings.pgs.insert(pg, Revised { modified, value });
            self.placement.codings.modified = modified;
        }
    }

    #[cfg(test)]
    pub(in crate::state) fn salvaged_pgs(&self) -> Vec<PgId> {
        self.placement.codings.pgs.iter().filter(|(_, coding)| coding.value.is_salvaged).map(|(pg, _)| *pg).collect()
    }

    pub(in crate::state) fn set_salvaged(&mut self, pg: PgId, is_salvaged: bool) {
        if let Some(coding) = self.coding(pg).cloned() {
            self.set_coding(pg, Coding { is_salvaged, ..coding });
        }
    }

    /// Whether members that are down are all that a PG could be decoded with, the outdated ones as a last resort. None of them is to be replaced then:
    /// it would drop its shards when it returns.
    pub(in crate::state) fn waits_for_shards(&self, config: &PgConfig) -> bool {
        let is_down = |osd: &OsdId| !self.is_up(*osd);
        self.coding(config.pg).is_some_and(|coding| match config.in_sync.len() < coding.code.data().into() {
            true => config.members.iter().any(is_down),
            false => config.in_sync.iter().any(is_down),
        })
    }

    /// Whether a move would take a member out of a PG that is salvaged before it has joined with what it has.
    pub(in crate::state) fn drops_last_resort(&self, next: &PgMove) -> bool {
        let is_joining = |osd: OsdId| self.is_up(osd) && !self.placement.pgs[&next.pg].value.is_in_sync(osd);
        self.coding(next.pg).is_some_and(|coding| coding.is_salvaged) && next.from.is_some_and(is_joining)
    }

    /// C2: forgets the positions of those that are no members any more.
    pub(in crate::state) fn trim_coding(&mut self, pg: PgId, members: &[OsdId]) {
        if let Some(mut coding) = self.coding(pg).cloned() {
            coding.positions.retain(|osd, _| members.contains(osd));
            self.set_coding(pg, coding);
        }
    }

    /// C3: the other member that has this one's position and is not leaving.
    pub(in crate::state) fn successor(&self, pg: PgId, member: OsdId) -> Option<OsdId> {
        let (positions, leaving) = (&self.coding(pg)?.positions, self.leaving(pg));
        let own = positions.get(&member)?;
        let same = positions.iter().filter(|(osd, position)| **osd != member && *position == own);
        same.map(|(osd, _)| *osd).find(|osd| !leaving.contains(osd))
    }

    /// C2: a member that was leaving and is to stay can't take over another's position. It takes back its own instead, and the planner goes on from there.
    pub(in crate::state) fn keeping_positions(&self, next: PgMove) -> PgMove {
        match next.to.and_then(|to| self.successor(next.pg, to)) {
            Some(successor) => PgMove { from: Some(successor), ..next },
            None => next,
        }
    }

    /// A new member gets the position of the one that it replaces, or a vacant one.
    pub(in crate::state) fn give_position(&mut self, pg: PgId, new: OsdId, replaces: Option<OsdId>) {
        let Some(mut coding) = self.coding(pg).cloned() else { return };
        let vacant = || (0..coding.code.shards()).find(|position| coding.positions.values().all(|p| p != position));
        let position = replaces.map(|osd| coding.positions[&osd]).or_else(vacant);
        coding.positions.insert(new, position.expect("C2, C3: a PG with too few that stay has a vacant position"));
        self.set_coding(pg, coding);
    }

    /// C1: of those that are `wanted` in sync and those that were, as few as possible that are down. One that leaves and its successor count as one.
    pub(in crate::state) fn enough_in_sync(
        &self,
        coding: &Coding,
        members: &[OsdId],
        wanted: &[OsdId],
        before: &[OsdId],
    ) -> Vec<OsdId> {
        let is_wanted = |osd: &OsdId| wanted.contains(osd) && self.is_up(*osd);
        let mut positions: BTreeSet<u8> =
            members.iter().filter(|osd| is_wanted(osd)).map(|osd| coding.positions[osd]).collect();
        let mut others: Vec<OsdId> =
            members.iter().copied().filter(|osd| before.contains(osd) && !is_wanted(osd)).collect();
        others.sort_by_key(|osd| (!self.is_up(*osd), !wanted.contains(osd)));
        others.retain(|osd| positions.len() < coding.code.data().into() && positions.insert(coding.positions[osd]));
        members.iter().copied().filter(|osd| is_wanted(osd) || others.contains(osd)).collect()
    }

    pub(in crate::state) fn check_shards(&self, spec: &PoolSpec, code: Code, osds: usize) -> Result<(), ControlError> {
        let (k, shards) = (code.data(), code.shards());
        let Some(min_size) = spec.min_size.filter(|_| spec.replicas == shards) else {
            return Err(invalid(format!(
                "a pool with erasure code {code} has {shards} members in each PG, and a min_size of at least {k}"
            )));
        };
        self.check_coded_min_size(code, min_size)?;
        if osds < usize::from(min_size) {
            return Err(wrong_state(format!(
                "{code} needs {shards} OSDs, and {min_size} to work at all, but only {osds} have started and are in; start more OSDs or use a smaller code"
            )));
        }
        Ok(())
    }

    /// The code is in every stripe that was ever written.
    pub(in crate::state) fn check_code_stays(&self, pool: PoolId, replicas: Option<u8>) -> Result<(), ControlError> {
        let name = &self.placement.pools[&pool].value.info.name;
        match self.code_of(pool).filter(|code| replicas.is_some_and(|replicas| replicas != code.shards())) {
            None => Ok(()),
            Some(code) => Err(invalid(format!(
                "pool {name} is erasure-coded {code}, which can't be changed in place; create another pool, and move \
                 the volumes with `ashlar volume migrate VOLUME --pool POOL`"
            ))),
        }
    }

    pub(in crate::state) fn assert_coding(&self, config: &PgConfig, Coding { code, positions, is_salvaged }: &Coding) {
        let pg = config.pg;
        assert!(config.in_sync.len() >= code.data().into() || *is_salvaged, "C1: {config:?}");
        assert!(config.min_size >= code.data(), "C1: {config:?}");
        assert!(positions.len() == config.members.len(), "C2: only members of {pg} have positions");
        let leaving = self.leaving(pg);
        let staying: Vec<OsdId> = config.members.iter().copied().filter(|osd| !leaving.contains(osd)).collect();
        for members in [&config.in_sync, &staying] {
            let taken: BTreeSet<u8> = members.iter().map(|osd| positions[osd]).collect();
            assert!(taken.len() == members.len() && taken.last() < Some(&code.shards()), "C2: {pg}: {positions:?}");
        }
        assert!(leaving.iter().all(|osd| self.successor(pg, *osd).is_some()), "C3: {pg}: {positions:?}");
    }
}

/// Positions are given in the order of the members, so a PG's first primary has data, and reads a part of it from its own disk.
pub(in crate::state) fn first_coding(code: Code, members: &[OsdId]) -> Coding {
    Coding { code, positions: members.iter().copied().zip(0..).collect(), is_salvaged: false }
}

fn scale(bytes: u64, times: u64, per: u64) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(times) / u128::from(per)).unwrap_or(u64::MAX)
}
