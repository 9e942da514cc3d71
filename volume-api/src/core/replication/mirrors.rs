//! An instance's copy of the cluster's mirrors and peers. Mirrors are not records, so it is refreshed separately.

use super::Replication;
use crate::core::Document;
use ashlar_types::mirror::{Link, Mirror, MirrorId, MirrorList, MirrorQuery, MirrorRole};
use ashlar_types::{Name, Revision};
use std::collections::{BTreeMap, BTreeSet};

const PEER_KIND: &str = "mirror-peer";

#[derive(Debug, Default)]
pub struct Mirrors {
    peers: BTreeSet<Name>,
    by_id: BTreeMap<MirrorId, Mirror>,
    by_volume: BTreeMap<Name, MirrorId>,
    links: Vec<Link>,
    revision: Revision,
    /// Counts the changes of all records.
    changes: u64,
    /// The count at the last change of a [`Replication`], and when the last list was requested.
    replication_changed_at: u64,
    listed_at: u64,
}

impl Mirrors {
    pub(in crate::core) fn on_record(&mut self, key: &str, exists: bool) {
        self.changes += 1;
        match key.split_once('/') {
            Some((Replication::KIND, _)) => self.replication_changed_at = self.changes,
            Some((PEER_KIND, name)) if exists => self.peers.extend(Name::new(name).ok()),
            Some((PEER_KIND, name)) => self.peers.retain(|peer| peer.as_str() != name),
            _ => {}
        }
    }

    pub(in crate::core) fn on_clear(&mut self) {
        self.peers.clear();
        self.changes += 1;
        self.replication_changed_at = self.changes;
    }

    pub fn record_changes(&self) -> u64 {
        self.changes
    }

    /// Whether the mirrors are at least as new as the records about them. Otherwise a new mirror would look deleted.
    pub fn is_current(&self) -> bool {
        self.listed_at >= self.replication_changed_at
    }

    pub fn query(&self) -> MirrorQuery {
        MirrorQuery { since: self.revision, ..MirrorQuery::default() }
    }

    /// Applies the reply to [`Mirrors::query`], which was sent after `record_changes`. Returns false if a mirror was
    /// deleted or the cluster was restored. The next query then asks for all mirrors.
    pub fn apply(&mut self, list: MirrorList, record_changes: u64) -> bool {
        if self.revision == Revision(0) {
            self.by_id.clear();
            self.by_volume.clear();
        }
        for mirror in list.mirrors {
            if mirror.has_volumes() {
                self.by_volume.extend(mirror.members.iter().map(|member| (member.name.clone(), mirror.id)));
            }
            self.by_id.insert(mirror.id, mirror);
        }
        if list.revision < self.revision || MirrorList::digest_of(self.by_id.values()) != list.digest {
            (self.revision, self.listed_at) = (Revision(0), 0);
            return false;
        }
        (self.revision, self.links, self.listed_at) = (list.revision, list.links, record_changes);
        true
    }

    pub fn peers(&self) -> &BTreeSet<Name> {
        &self.peers
    }

    pub fn all(&self) -> impl Iterator<Item = &Mirror> {
        self.by_id.values()
    }

    /// Returns the mirror if it has volumes in this cluster.
    pub fn get(&self, id: MirrorId) -> Option<&Mirror> {
        self.by_id.get(&id).filter(|mirror| mirror.has_volumes())
    }

    pub fn of_volume(&self, name: &Name) -> Option<&Mirror> {
        self.get(*self.by_volume.get(name)?)
    }

    pub fn is_standby(&self, volume: &Name) -> bool {
        self.of_volume(volume).is_some_and(|mirror| mirror.role != MirrorRole::Primary)
    }

    pub(super) fn reached_at(&self, peer: &Name) -> u64 {
        self.links.iter().find(|link| link.peer == *peer).and_then(|link| link.reached_at).unwrap_or(0)
    }

    pub(super) fn is_unreachable(&self, peer: &Name) -> bool {
        !self.peers.contains(peer) || self.links.iter().any(|link| link.peer == *peer && link.trouble.is_some())
    }
}
