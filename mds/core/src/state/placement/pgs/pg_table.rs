//! The configurations of all PGs, with what is looked up at each failure and for each watcher: these cost what they concern, not what the
//! cluster has. `insert` and `remove` are the only ways to change one, so the indexes cannot go stale. They are not stored.

use crate::state::Revised;
use ashlar_types::view::PgConfig;
use ashlar_types::{Epoch, OsdId, PgId, PoolId, Revision};
use serde::{Deserialize, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

type Configs = BTreeMap<PgId, Revised<PgConfig>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Configs")]
pub(in crate::state) struct PgTable {
    configs: Configs,
    by_revision: BTreeSet<(Revision, PgId)>,
    by_member: BTreeSet<(OsdId, PgId)>,
    /// All other PGs have a primary, and every member up and in sync (S1).
    impaired: BTreeSet<PgId>,
    /// Of the OSDs that are members of any.
    roles: BTreeMap<OsdId, Roles>,
}

/// In how many PGs an OSD is what.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::state) struct Roles {
    pub member: u32,
    pub joining: u32,
    pub primary: u32,
    /// The first member, whom placement means to be the primary.
    pub home: u32,
}

impl PgTable {
    pub(in crate::state) fn insert(&mut self, pg: PgId, config: Revised<PgConfig>) {
        self.remove(pg);
        self.by_revision.insert((config.modified, pg));
        self.by_member.extend(config.value.members.iter().map(|osd| (*osd, pg)));
        self.count(&config.value, 1);
        let PgConfig { members, in_sync, primary, min_size, epoch, .. } = &config.value;
        if in_sync.len() < members.len().max((*min_size).into()) || primary.is_none() || *epoch == Epoch::MAX {
            self.impaired.insert(pg);
        }
        self.configs.insert(pg, config);
    }

    pub(in crate::state) fn remove(&mut self, pg: PgId) {
        if let Some(old) = self.configs.remove(&pg) {
            self.by_revision.remove(&(old.modified, pg));
            for osd in &old.value.members {
                self.by_member.remove(&(*osd, pg));
            }
            self.count(&old.value, -1);
            self.impaired.remove(&pg);
        }
    }

    /// Of the last change of any.
    pub(in crate::state) fn modified(&self) -> Revision {
        self.by_revision.last().map_or(Revision(0), |(revision, _)| *revision)
    }

    pub(in crate::state) fn roles(&self, osd: OsdId) -> Roles {
        self.roles.get(&osd).copied().unwrap_or_default()
    }

    pub(in crate::state) fn of_member(&self, osd: OsdId) -> impl Iterator<Item = &PgConfig> {
        let own = self.by_member.range((osd, PgId::default())..).take_while(move |(member, _)| *member == osd);
        own.map(|(_, pg)| &self.configs[pg].value)
    }

    pub(in crate::state) fn of_pool(&self, pool: PoolId) -> impl Iterator<Item = &PgConfig> {
        self.configs.range(PgId { pool, index: 0 }..=PgId { pool, index: u32::MAX }).map(|(_, config)| &config.value)
    }

    pub(in crate::state) fn impaired_of_pool(&self, pool: PoolId) -> impl Iterator<Item = &PgConfig> {
        let impaired = self.impaired.range(PgId { pool, index: 0 }..=PgId { pool, index: u32::MAX });
        impaired.map(|pg| &self.configs[pg].value)
    }

    pub(in crate::state) fn since(&self, revision: Revision) -> BTreeMap<PgId, PgConfig> {
        let later = self.by_revision.range((Revision(revision.0.saturating_add(1)), PgId::default())..);
        later.map(|(_, pg)| (*pg, self.configs[pg].value.clone())).collect()
    }

    fn count(&mut self, config: &PgConfig, by: i32) {
        for (position, osd) in config.members.iter().enumerate() {
            let Roles { member, joining, primary, home } = self.roles.entry(*osd).or_default();
            let counts = [
                (&mut *member, true),
                (joining, !config.is_in_sync(*osd)),
                (primary, config.primary == Some(*osd)),
                (home, position == 0),
            ];
            for (count, _) in counts.into_iter().filter(|(_, applies)| *applies) {
                *count = count.checked_add_signed(by).expect("what goes away was counted");
            }
            if *member == 0 {
                self.roles.remove(osd);
            }
        }
    }
}

impl Deref for PgTable {
    type Target = Configs;
    fn deref(&self) -> &Configs {
        &self.configs
    }
}

impl From<Configs> for PgTable {
    fn from(configs: Configs) -> PgTable {
        let mut table = PgTable::default();
        configs.into_iter().for_each(|(pg, config)| table.insert(pg, config));
        table
    }
}

impl Serialize for PgTable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.configs.serialize(serializer)
    }
}
