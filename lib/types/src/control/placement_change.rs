//! The changes to a pool that can move its data.

use super::ControlRequest;
use crate::Name;
use crate::layout::{FailureDomain, Scope};
use serde::{Deserialize, Serialize};

/// As a change of `min_size`, lets it follow the replicas again. As a change of `replicas`, keeps one on each drive, up
/// to three, also as drives are added. Both need level 8.
pub const AUTOMATIC: u8 = 0;

/// `None` keeps a setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementChange {
    pub scope: Option<Scope>,
    pub replicas: Option<u8>,
    pub min_size: Option<u8>,
    pub failure_domain: Option<FailureDomain>,
    pub pgs: Option<PgCount>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PgCount {
    /// Follows the number of OSDs.
    Automatic,
    Fixed(u32),
}

impl PlacementChange {
    pub fn changes_copies(&self) -> bool {
        self.replicas.is_some() || self.min_size.is_some() || self.failure_domain.is_some()
    }

    /// Returns the requests that make the change, in order. A plan simulates the same ones.
    pub fn requests(&self, pool: &Name) -> Vec<ControlRequest> {
        let PlacementChange { scope, replicas, min_size, failure_domain, pgs } = self.clone();
        let mut requests = Vec::new();
        requests.extend(scope.map(|scope| ControlRequest::PoolSetScope { name: pool.clone(), scope }));
        if self.changes_copies() {
            requests.push(ControlRequest::PoolSetCopies { name: pool.clone(), replicas, min_size, failure_domain });
        }
        let pgs = pgs.map(|pgs| match pgs {
            PgCount::Automatic => None,
            PgCount::Fixed(count) => Some(count),
        });
        requests.extend(pgs.map(|pgs| ControlRequest::PoolSetPgs { name: pool.clone(), pgs }));
        requests
    }
}
