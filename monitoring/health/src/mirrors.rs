//! The achieved RPO of mirrors and the state of their peers, as status, health, metrics and the dashboard show them.

use crate::Snapshot;
use ashlar_types::mirror::{Link, Mirror, MirrorRole, MirrorState};
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The stored lag is an upper bound: news of a delivered point or of an idle volume takes a few seconds to arrive.
const RPO_TOLERANCE_MS: u64 = 5000;
/// A running mirror service records a contact or an error far more often.
const CONTACT_SECONDS_MAX: u64 = 30;

/// The achieved RPO. `None` before the first copy is complete, and for a mirror that has been disabled.
pub fn lag_seconds(mirror: &Mirror, now_ms: u64) -> Option<f64> {
    lag_ms(mirror, now_ms).map(|lag| lag as f64 / 1000.0)
}

pub(crate) fn lag_ms(mirror: &Mirror, now_ms: u64) -> Option<u64> {
    mirror.lag_ms(now_ms).filter(|_| mirror.state() != MirrorState::Ending)
}

pub fn misses_rpo(mirror: &Mirror, now_ms: u64) -> bool {
    lag_ms(mirror, now_ms).is_some_and(|lag| lag > mirror.settings.rpo_seconds * 1000 + RPO_TOLERANCE_MS)
}

/// Whether mirroring has stopped until an operator decides how it continues.
pub fn needs_decision(mirror: &Mirror) -> bool {
    use MirrorState as S;
    matches!(mirror.state(), S::SplitBrain | S::Diverged | S::NoPrimary | S::Orphaned) || awaits_promotion(mirror)
}

/// Whether the replica has the final point of a demoted side, and no switchover is about to promote it.
pub(crate) fn awaits_promotion(mirror: &Mirror) -> bool {
    let roles = [Some(mirror.role), mirror.peer_state().map(|peer| peer.role)];
    mirror.state() == MirrorState::HandedOver && roles.contains(&Some(MirrorRole::Demoted { hand_over: false }))
}

/// A sort key that puts the mirrors that need attention first, and is the same for all healthy ones.
pub fn rank(mirror: &Mirror, now_ms: u64) -> (bool, bool, bool) {
    (!needs_decision(mirror), !misses_rpo(mirror, now_ms), mirror.current_at.is_some())
}

/// Why the last step failed, in this cluster or else in the peer.
pub fn error(mirror: &Mirror) -> Option<String> {
    let of_peer = || Some(format!("peer {} reports: {}", mirror.peer, mirror.peer_state()?.trouble.as_ref()?));
    mirror.trouble.clone().or_else(of_peer)
}

/// The bytes that an unfinished transfer has written to the replica, in either cluster.
pub fn transferred_bytes(mirror: &Mirror) -> Option<u64> {
    let here = mirror.incoming.as_ref().map(|incoming| incoming.staged_bytes());
    here.or_else(|| mirror.peer_state()?.incoming_bytes)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    Connecting,
    Connected,
    Unreachable,
    /// No API instance of this cluster tries to reach the peer.
    NotRunning,
}

/// A peer, with a summary of its mirrors.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct MirrorPeer {
    pub name: String,
    pub state: LinkState,
    /// The last contact, in seconds since 1970.
    pub reached_at: Option<u64>,
    /// Why the peer is unreachable.
    pub error: Option<String>,
    pub mirrors: u64,
    /// How many of the mirrors are primary in this cluster.
    pub primaries: u64,
    /// The number of mirrors in each state.
    pub states: BTreeMap<String, u64>,
    /// How many mirrors miss their RPO.
    pub rpo_missed: u64,
    /// The worst achieved RPO. Null until a first copy is complete.
    pub lag_seconds_max: Option<f64>,
}

/// The peers that have mirrors, by name.
pub fn peers(snapshot: &Snapshot) -> Vec<MirrorPeer> {
    snapshot.protection.links.iter().map(|link| Shared::new(snapshot, link).summary()).collect()
}

/// The mirrors that this cluster shares with one peer.
pub(crate) struct Shared<'a> {
    pub link: &'a Link,
    pub state: LinkState,
    /// The time since the last contact, or without one since the first mirror was created.
    pub silent_seconds: u64,
    pub mirrors: Vec<&'a Mirror>,
    pub now_ms: u64,
}

impl<'a> Shared<'a> {
    pub fn new(snapshot: &'a Snapshot, link: &'a Link) -> Shared<'a> {
        let now_ms = snapshot.protection.at_ms;
        let mirrors: Vec<_> = snapshot.protection.mirrors.iter().filter(|mirror| mirror.peer == link.peer).collect();
        let since = link.reached_at.or_else(|| mirrors.iter().map(|mirror| mirror.created_at).min());
        let silent_seconds = since.map_or(0, |since| now_ms.saturating_sub(since) / 1000);
        let state = match link {
            _ if !snapshot.has_api() => LinkState::NotRunning,
            Link { trouble: Some(_), .. } => LinkState::Unreachable,
            _ if silent_seconds > CONTACT_SECONDS_MAX => LinkState::NotRunning,
            Link { reached_at: Some(_), .. } => LinkState::Connected,
            _ => LinkState::Connecting,
        };
        Shared { link, state, silent_seconds, mirrors, now_ms }
    }

    fn summary(&self) -> MirrorPeer {
        let (all, mut states) = (|| self.mirrors.iter(), BTreeMap::new());
        all().for_each(|mirror| *states.entry(mirror.state().word().to_owned()).or_default() += 1);
        MirrorPeer {
            name: self.link.peer.to_string(),
            state: self.state,
            reached_at: self.link.reached_at.map(|at| at / 1000),
            error: self.link.trouble.clone().filter(|_| self.state == LinkState::Unreachable),
            mirrors: self.mirrors.len() as u64,
            primaries: all().filter(|mirror| mirror.role == MirrorRole::Primary).count() as u64,
            states,
            rpo_missed: all().filter(|mirror| misses_rpo(mirror, self.now_ms)).count() as u64,
            lag_seconds_max: all().filter_map(|mirror| lag_seconds(mirror, self.now_ms)).reduce(f64::max),
        }
    }
}
