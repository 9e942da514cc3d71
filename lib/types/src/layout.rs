//! Where OSDs stand and how much they take, which members PGs exchange, and what a change of that would do
//! (docs/decisions/052-members-come-and-go.md).

use crate::control::OverCommit;
use crate::erasure::Code;
use crate::hardware::Drives;
use crate::operations::Operations;
use crate::sites::Sites;
use crate::split::PgTarget;
use crate::{Epoch, Name, OsdId, PgId, PoolId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// What two copies of a PG don't share if there are enough of it, from small to large.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FailureDomain {
    Osd,
    Host,
    Rack,
    Zone,
}

impl FailureDomain {
    /// As people write it.
    pub fn word(self) -> &'static str {
        match self {
            FailureDomain::Osd => "osd",
            FailureDomain::Host => "host",
            FailureDomain::Rack => "rack",
            FailureDomain::Zone => "zone",
        }
    }
}

impl fmt::Display for FailureDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// What an operator has said of an OSD, beside what it tells itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OsdPlace {
    /// Empty: nobody has said. All such OSDs of a zone count as one rack.
    pub rack: String,
    /// Likewise.
    pub zone: String,
    /// How much of what its size calls for it is to hold, in percent.
    pub weight: u32,
    pub out: Option<Out>,
}

impl OsdPlace {
    pub const WEIGHT: u32 = 100;

    pub fn takes_nothing(&self) -> bool {
        self.out.is_some() || self.weight == 0
    }
}

impl Default for OsdPlace {
    fn default() -> OsdPlace {
        OsdPlace { rack: String::new(), zone: String::new(), weight: OsdPlace::WEIGHT, out: None }
    }
}

/// Why an OSD is to hold nothing: its PGs move to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Out {
    /// An operator wants it empty.
    Asked,
    /// It was down for too long. It is in again as soon as it is up.
    Silent,
    /// It is no longer one of the cluster, and in no list.
    Removed,
}

/// Part of the cluster view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// Those of whom anything was said.
    pub osds: BTreeMap<OsdId, OsdPlace>,
    /// What each pool is to survive the loss of.
    pub domains: BTreeMap<PoolId, FailureDomain>,
    /// PGs don't exchange members only to be better balanced.
    pub is_paused: bool,
    /// The device class of each OSD that has one.
    pub classes: BTreeMap<OsdId, Name>,
    /// Of the pools that may not use every OSD.
    pub scopes: BTreeMap<PoolId, Scope>,
    pub pg_targets: BTreeMap<PoolId, PgTarget>,
    /// Tombstones: a view that takes one over forgets the pool and its PGs.
    pub deleted_pools: BTreeSet<PoolId>,
    pub operations: Operations,
    /// The cluster's level. Releases that run a cluster below level 6 leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<crate::Level>,
    #[serde(default, skip_serializing_if = "crate::tagged::is_default")]
    pub drives: Drives,
    #[serde(default, skip_serializing_if = "crate::tagged::is_default")]
    pub sites: Sites,
    /// The pools whose `min_size` an operator has set, so that it does not follow the replicas. Empty below level 8.
    #[serde(default, skip_serializing_if = "crate::tagged::is_default")]
    pub fixed_min_sizes: BTreeSet<PoolId>,
    /// Whether the leader has deleted volumes or undo snapshots to purge when an OSD runs out of space.
    #[serde(default, skip_serializing_if = "crate::tagged::is_default")]
    pub has_expendable: bool,
}

impl Layout {
    pub fn place(&self, osd: OsdId) -> OsdPlace {
        self.osds.get(&osd).cloned().unwrap_or_default()
    }

    pub fn scope(&self, pool: PoolId) -> Scope {
        self.scopes.get(&pool).cloned().unwrap_or_default()
    }

    /// Whether the pool may keep copies on that OSD.
    pub fn admits(&self, pool: PoolId, osd: OsdId) -> bool {
        let zone = self.osds.get(&osd).map_or("", |place| &place.zone);
        self.sites.admits(pool, zone)
            && self.scopes.get(&pool).is_none_or(|scope| scope.admits(self.classes.get(&osd), zone))
    }
}

/// Which OSDs a pool may use. `None`: any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    pub class: Option<Name>,
    pub zone: Option<Name>,
}

impl Scope {
    pub fn admits(&self, class: Option<&Name>, zone: &str) -> bool {
        self.class.as_ref().is_none_or(|own| Some(own) == class)
            && self.zone.as_ref().is_none_or(|own| own.as_str() == zone)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.class, &self.zone) {
            (None, None) => write!(f, "all OSDs"),
            (Some(class), None) => write!(f, "OSDs of class {class}"),
            (None, Some(zone)) => write!(f, "OSDs in zone {zone}"),
            (Some(class), Some(zone)) => write!(f, "OSDs of class {class} in zone {zone}"),
        }
    }
}

/// The `min_size` of a pool from level 8, unless an operator has set another. A write then survives the loss of a disk
/// wherever the pool can also take writes with one member down.
pub fn default_min_size(replicas: u8, code: Option<Code>, is_stretched: bool) -> u8 {
    match code {
        Some(code) => (code.data() + 1).min(code.shards() - 1),
        None if is_stretched => replicas / 2,
        None => replicas.saturating_sub(1).max(1),
    }
}

/// Everything that is asked of a new pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolSpec {
    pub name: Name,
    pub replicas: u8,
    /// `None` for the [default](default_min_size). An erasure-coded pool asks for the default with `k`, which is the only
    /// value below level 8.
    pub min_size: Option<u8>,
    pub over_commit: Option<OverCommit>,
    pub failure_domain: FailureDomain,
    pub scope: Scope,
}

impl PoolSpec {
    /// On any OSDs, and on different hosts as soon as there are enough.
    pub fn new(name: Name, replicas: u8, min_size: Option<u8>, over_commit: Option<OverCommit>) -> PoolSpec {
        PoolSpec { name, replicas, min_size, over_commit, failure_domain: FailureDomain::Host, scope: Scope::default() }
    }

    /// The same of an erasure-coded pool.
    pub fn coded(name: Name, code: Code, over_commit: Option<OverCommit>) -> PoolSpec {
        PoolSpec::new(name, code.shards(), Some(code.data()), over_commit)
    }

    /// Whether the failure domain or the scope differs from that of [`PoolSpec::new`].
    pub fn has_rule(&self) -> bool {
        self.failure_domain != FailureDomain::Host || self.scope != Scope::default()
    }
}

/// How the members of a PG have changed since it was made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turnover {
    /// Members that go as soon as enough others are in sync.
    pub leaving: BTreeSet<OsdId>,
    /// Members that came later, and in which epoch. What such a member had of the PG before, from an earlier time as a member, counts for nothing: it
    /// begins without it.
    pub since: BTreeMap<OsdId, Epoch>,
}

/// What an operator can change of an OSD.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OsdChange {
    Out(bool),
    /// In percent, at most 1000.
    Weight(u32),
    Place {
        rack: String,
        zone: String,
    },
}

/// What a plan is made for beside what is so.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Supposition {
    Change(OsdId, OsdChange),
    /// All OSDs of this host are gone for good.
    LoseHost(String),
    /// A new OSD of so many bytes.
    Add {
        host: String,
        rack: String,
        zone: String,
        class: Option<Name>,
        capacity: u64,
    },
    /// These OSDs are lost together, as with a drive that they share.
    LoseOsds(Vec<OsdId>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveReason {
    /// It lacks a copy, or has one too many.
    Copies,
    /// The member is to hold nothing.
    Out,
    /// Two copies share what they must not.
    Domain,
    Balance,
}

/// A PG exchanges a member, gets one, or gives one up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PgMove {
    pub pg: PgId,
    pub from: Option<OsdId>,
    pub to: Option<OsdId>,
    pub reason: MoveReason,
}

/// What would move until nothing more is to be gained, by the code that decides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePlan {
    pub moves: Vec<PgMove>,
    /// Nobody who has all of their data would be left: neither read nor written before an OSD returns.
    pub unavailable: Vec<PgId>,
    /// Too few copies to be written, until others are made.
    pub read_only: Vec<PgId>,
    /// Whose copies share what they must not, even then.
    pub unmet: Vec<PgId>,
    /// Copies on each OSD: now, and then.
    pub copies: BTreeMap<OsdId, (u32, u32)>,
    /// Pools whose PGs split first, and how many they have then. The moves are of those.
    pub grown: BTreeMap<PoolId, u32>,
}
