//! The sessions of this process whose requests hang. The list is global, because backups, mirrors and image copies each
//! connect by themselves, and a daemon has to report them all.

use super::base::BaseDisk;
use super::volume::{GrantedBy, Shared};
use crate::core::Stuck;
use ashlar_types::monitoring::{Stall, StuckVolume};
use ashlar_types::{ClusterId, SessionId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

type Sessions = BTreeMap<(ClusterId, SessionId), Session>;

static SESSIONS: Mutex<Sessions> = Mutex::new(BTreeMap::new());

struct Session {
    volume: StuckVolume,
    /// A parent is reported through the clones that wait for it.
    is_parent: bool,
}

fn sessions() -> MutexGuard<'static, Sessions> {
    SESSIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lists each volume with a stuck request in this process once: those of guests first, and then by the longest wait.
pub fn stuck_volumes() -> Vec<StuckVolume> {
    let mut stuck: Vec<_> = sessions().values().filter(|it| !it.is_parent).map(|it| it.volume.clone()).collect();
    stuck.sort_by_key(|volume| (volume.is_background, Reverse(volume.stall.seconds)));
    let mut names = BTreeSet::new();
    stuck.retain(|volume| names.insert(volume.name.clone()));
    stuck
}

/// Keeps a session in the list until it is dropped.
pub(super) struct Listing(ClusterId, SessionId);

impl Listing {
    pub(super) fn new(cluster: ClusterId, session: SessionId) -> Listing {
        Listing(cluster, session)
    }

    pub(super) fn update(&self, shared: &Shared, parent: Option<&BaseDisk>, stuck: Stuck) {
        let (Stuck { stall, waits_for_parent }, mut sessions) = (stuck, sessions());
        // A read may skip the nearer ancestors.
        let stall = std::iter::successors(parent.filter(|_| waits_for_parent), |disk| disk.below())
            .find_map(|disk| sessions.get(&(self.0, disk.store().session()?)))
            .map_or(stall, |ancestor| Stall { seconds: stall.seconds, ..ancestor.volume.stall });
        let is_background = !matches!(shared.granted_by, GrantedBy::Attachment(_));
        let volume = StuckVolume { name: shared.name.to_string(), stall, waits_for_parent, is_background };
        let is_parent = matches!(shared.granted_by, GrantedBy::Clones(_));
        sessions.insert((self.0, self.1), Session { volume, is_parent });
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        sessions().remove(&(self.0, self.1));
    }
}
