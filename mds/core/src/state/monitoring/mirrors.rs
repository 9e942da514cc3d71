//! The facts about mirrors and their peers that cause events.

use super::Notice;
use super::conditions::Conditions;
use crate::state::ClusterState;
use ashlar_types::Revision;
use ashlar_types::control::ControlReply;
use ashlar_types::mirror::{Link, Mirror, MirrorQuery, MirrorRole, MirrorState};
use ashlar_types::monitoring::EventSeverity::{Error, Info, Warning};

/// A shorter outage, such as a restart of the peer's API, is not an event.
const OUTAGE_SECONDS_MIN: u64 = 15;

impl ClusterState {
    pub(super) fn mirror_conditions(&self, now: u64, all: &mut Conditions) {
        for mirror in self.mirrors() {
            add_role(mirror, all);
            add_conflict(mirror, all);
        }
        let links_only = MirrorQuery { since: Revision(u64::MAX), ..MirrorQuery::default() };
        if let Ok(ControlReply::Mirrors(list)) = self.mirror_list(&links_only) {
            list.links.iter().for_each(|link| add_link(link, now, all));
        }
    }
}

fn add_role(Mirror { id, name, peer, role, .. }: &Mirror, all: &mut Conditions) {
    let (kind, what) = match role {
        MirrorRole::Primary => ("mirror_primary", "is the primary"),
        MirrorRole::Demoted { .. } => ("mirror_demoted", "is no longer the primary"),
        MirrorRole::Replica => ("mirror_replica", "has the replica"),
        MirrorRole::Ended => return,
    };
    let notice = Notice::new(Info, kind, name, format!("this cluster {what} of mirror {name} with peer {peer}"));
    let ending = ("mirror_disabled", format!("mirror {name} was disabled"));
    all.add(format!("mirror/{id}"), role.word(), notice, Some(ending));
}

fn add_conflict(mirror: &Mirror, all: &mut Conditions) {
    let Mirror { id, name, peer, .. } = mirror;
    let (severity, kind, what, ending, ended) = match mirror.state() {
        MirrorState::SplitBrain => {
            (Error, "mirror_split_brain", "is also primary on", "mirror_split_brain_ended", "has two primaries")
        }
        MirrorState::Diverged => {
            (Warning, "mirror_diverged", "has diverged from", "mirror_divergence_ended", "waits for a resync")
        }
        _ => return,
    };
    let notice = Notice::new(severity, kind, name, format!("mirror {name} {what} peer {peer}"));
    all.add(format!("mirror/{id}/{kind}"), "", notice, Some((ending, format!("mirror {name} no longer {ended}"))));
}

fn add_link(Link { peer, reached_at, trouble }: &Link, now: u64, all: &mut Conditions) {
    let has_lasted = reached_at.is_none_or(|at| now.saturating_sub(at / 1000) >= OUTAGE_SECONDS_MIN);
    let (severity, kind, message) = match (trouble.as_ref().filter(|_| has_lasted), reached_at) {
        (Some(error), _) => (Warning, "mirror_peer_unreachable", format!("peer {peer} is unreachable: {error}")),
        (None, Some(_)) => (Info, "mirror_peer_reachable", format!("peer {peer} is reachable")),
        (None, None) => return,
    };
    all.add(format!("mirror-peer/{peer}"), kind, Notice::new(severity, kind, peer, message), None);
}
