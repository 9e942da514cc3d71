//! Lists mirrors, and records how current they are.

use super::{check_trouble, volumes_of};
use crate::state::{ClusterState, Outcome};
use ashlar_types::control::ControlReply;
use ashlar_types::mirror::{Mirror, MirrorContact, MirrorId, MirrorList, MirrorQuery};
use ashlar_types::{Name, Revision};
use std::collections::BTreeSet;

impl ClusterState {
    pub(in crate::state) fn mirror_list(&self, query: &MirrorQuery) -> Outcome {
        let is_peer = |peer: &Name| query.peer.as_ref().is_none_or(|wanted| wanted == peer);
        let ids = query.id.map_or(MirrorId(0)..=MirrorId(u64::MAX), |id| id..=id);
        let all: Vec<&Mirror> = (self.volumes.mirrors.by_id.range(ids).map(|(_, mirror)| mirror))
            .filter(|mirror| is_peer(&mirror.peer) && query.name.as_ref().is_none_or(|name| mirror.answers_to(name)))
            .collect();
        let newer = all.iter().copied().filter(|mirror| mirror.revision > query.since);
        Ok(ControlReply::Mirrors(Box::new(MirrorList {
            revision: Revision(self.applied),
            mirrors: newer.map(|mirror| Mirror { kept: self.existing_kept(mirror), ..mirror.clone() }).collect(),
            digest: MirrorList::digest_of(all.iter().copied()),
            creating: all.iter().filter(|mirror| self.is_creating_point(mirror)).map(|mirror| mirror.id).collect(),
            changed: all
                .iter()
                .map(|mirror| mirror.id)
                .filter(|id| self.volumes.mirrors.writable.contains(id))
                .collect(),
            changed_delay_ms: 0,
            links: self.volumes.mirrors.links.values().filter(|link| is_peer(&link.peer)).cloned().collect(),
            has_level_6: true,
        })))
    }

    fn is_creating_point(&self, mirror: &Mirror) -> bool {
        mirror.newest().is_some_and(|point| self.is_unsettled(mirror, point.id))
    }

    /// The kept snapshots that no operator has deleted or renamed.
    pub(super) fn existing_kept(&self, mirror: &Mirror) -> Vec<Name> {
        let exists = |name: &&Name| volumes_of(mirror).any(|id| self.volumes.table[&id].snapshots.contains_key(*name));
        mirror.kept.iter().filter(exists).cloned().collect()
    }

    pub(in crate::state) fn mirror_contact(&mut self, peer: &Name, contact: MirrorContact) -> Outcome {
        let Some(link) = self.volumes.mirrors.links.get_mut(peer) else { return self.unchanged() };
        match contact {
            MirrorContact::Failed { trouble } => {
                check_trouble(Some(&trouble))?;
                link.trouble = Some(trouble);
            }
            MirrorContact::Reached { at, current_at, revision, behind } => {
                (link.reached_at, link.trouble) = (Some(at), None);
                let behind: BTreeSet<MirrorId> = behind.into_iter().collect();
                for mirror in self.volumes.mirrors.by_id.values_mut() {
                    if mirror.peer == *peer && mirror.revision <= revision && !behind.contains(&mirror.id) {
                        // A stored time beyond `at` comes from a clock that has since been set back.
                        mirror.current_at = mirror.current_at.filter(|old| *old <= at).max(Some(current_at));
                    }
                }
            }
        }
        self.done()
    }
}
