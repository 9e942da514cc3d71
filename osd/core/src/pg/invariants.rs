//! What holds for a PG between any two events. The simulator and the tests check it.

use super::primary::{ChunkOps, Primary};
use super::{Pg, Role, promised};
use crate::bug::Bug;
use crate::env::Env;
use ashlar_types::ChunkId;

impl Pg {
    pub(crate) fn assert_invariants(&self, env: &Env) {
        let (pg, config) = (self.id, &self.config);
        assert_eq!(config.pg, pg, "a PG has its own configuration");
        assert!(!config.in_sync.is_empty(), "R2: {pg} has an in-sync member");
        assert!(config.in_sync.iter().all(|m| config.is_member(*m)), "R2: only members of {pg} are in sync");
        if let Some((epoch, _)) = self.joining {
            assert!(epoch <= promised(env, pg), "R8: {pg} is joined in an epoch that was promised");
        }
        if let Some(withheld) = &self.withheld {
            assert!(withheld.promise.config.epoch <= self.wanted, "R5: {pg} grants no lease past a withheld promise");
        }
        let epoch = match &self.role {
            Role::Follower => return,
            Role::Activating(activation) => activation.epoch(),
            Role::Active(primary) => {
                self.assert_primary(primary, env);
                primary.epoch
            }
        };
        assert_eq!(epoch, config.epoch, "the role in {pg} ends with its epoch");
        assert_eq!(config.primary, Some(env.me()), "R2: only the appointed member leads {pg}");
        assert!(config.is_in_sync(env.me()), "R2: the primary of {pg} is in sync");
        assert!(
            config.primary_boot == env.config.boot || Bug::BootIdIgnored.is_planted(),
            "R7: {pg} names this process"
        );
        assert!(self.joining.is_none(), "R8: a joining member does not lead {pg}");
    }

    fn assert_primary(&self, primary: &Primary, env: &Env) {
        let (pg, config) = (self.id, &self.config);
        assert_eq!(promised(env, pg), primary.epoch, "R3: {pg} is served in the promised epoch");
        for member in primary.joins.keys() {
            assert!(config.is_member(*member) && !config.is_in_sync(*member), "R8: {member} has to join {pg}");
        }
        for member in &primary.pending_add {
            assert!(primary.joins.contains_key(member), "R1: {pg} keeps {member} from its proposal on");
        }
        for (member, line) in &primary.credit {
            assert!(line.used <= line.granted, "{pg} stays within the credit of {member}");
        }
        primary.floors.assert_invariants();
        for (chunk, ops) in &primary.chunks {
            self.assert_chain(primary, *chunk, ops);
        }
    }

    fn assert_chain(&self, primary: &Primary, chunk: ChunkId, ops: &ChunkOps) {
        let readers = primary.joins.values().filter(|join| join.is_reading(chunk)).count();
        assert_eq!(ops.pinned as usize, readers, "R8: {chunk} is pinned once for each push that reads it");
        let mut previous = None;
        for in_flight in &ops.chain {
            let write = &in_flight.write;
            assert_eq!(write.chunk, chunk, "a write is in the chain of its chunk");
            assert!(write.prev < write.version, "R9: the versions of {chunk} rise");
            assert!(write.version.epoch() <= primary.epoch, "R3: no write of {chunk} is from a later epoch");
            assert!(previous.is_none_or(|version| write.prev == version), "R9: the writes of {chunk} form a chain");
            previous = Some(write.version);
            for member in in_flight.waiting.iter() {
                let takes_part = self.config.is_in_sync(*member) || primary.joins.contains_key(member);
                assert!(takes_part, "R1: a write of {chunk} waits for {member}, which takes no part");
            }
        }
    }
}
