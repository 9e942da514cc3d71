//! Changes of a mirror's role, by an operator's command or by what the peer has done.

use super::lifecycle::check_settings;
use super::{Checked, check_primary, check_trouble, volumes_of};
use crate::state::{ClusterState, invalid, not_found, wrong_state};
use ashlar_types::STACK_LAYERS_MAX;
use ashlar_types::control::ControlError;
use ashlar_types::mirror::{Mirror, MirrorRole, MirrorSettings, MirrorState, PeerView, PointId, Resync};

impl ClusterState {
    /// M5: the final point and the end of all attachments are one log entry.
    pub(super) fn demote(
        &mut self,
        mirror: &mut Mirror,
        point: PointId,
        at: u64,
        hand_over: bool,
        force: bool,
    ) -> Checked {
        if matches!(mirror.role, MirrorRole::Demoted { .. }) && hand_over {
            mirror.role = MirrorRole::Demoted { hand_over };
            return Ok(());
        }
        check_primary(mirror, "demote")?;
        for volume in volumes_of(mirror).map(|id| &self.volumes.table[&id]) {
            if let Some(holder) = volume.own_attachments().next().filter(|_| !force) {
                return Err(ControlError::Attached { name: volume.name.to_string(), holder: holder.gateway.clone() });
            }
        }
        if self.volumes.mirrors.writable.contains(&mirror.id) {
            self.take_point(mirror, point, at)?;
        }
        self.detach_members(mirror);
        self.volumes.mirrors.writable.remove(&mirror.id);
        mirror.last_transfer = None;
        set_role(mirror, MirrorRole::Demoted { hand_over });
        Ok(())
    }

    pub(super) fn promote(&mut self, mirror: &mut Mirror, force: bool, point: Option<PointId>, at: u64) -> Checked {
        let refuse = |why: &str| Err(wrong_state(format!("cannot promote mirror {}: {why}", mirror.name)));
        let newest = match (mirror.role, mirror.newest()) {
            (MirrorRole::Primary, _) => return refuse("this side is already the primary"),
            (MirrorRole::Ended, _) => return refuse("it has been disabled"),
            (_, None) => return refuse(&mirror.why_no_point()),
            (_, Some(newest)) => newest.id,
        };
        let point = point.unwrap_or(newest);
        let (taken_at, count) =
            mirror.point(point).map(|it| (it.taken_at, it.sizes.len())).ok_or_else(|| not_found("point", point))?;
        let is_handed_over = mirror.role == MirrorRole::Replica && mirror.state() == MirrorState::HandedOver;
        if !(force || is_handed_over && point == newest) {
            return refuse("writes could be lost; use `ashlar mirror switchover`, or `ashlar mirror failover --force`");
        }
        // The members that the point lacks leave the mirror, without a partial transfer (M9).
        if point == newest || count < mirror.members.len() {
            self.abort_transfer(mirror);
        }
        if point != newest {
            mirror.incoming = None;
            self.go_back_to(mirror, Some(point), count);
            mirror.current_at = Some(taken_at);
        }
        self.release_members_from(mirror, count, at);
        mirror.term = mirror.term.saturating_add(1);
        set_role(mirror, MirrorRole::Primary);
        Ok(())
    }

    pub(super) fn observe_peer(
        &mut self,
        mirror: &mut Mirror,
        view: PeerView,
        settings: Option<MirrorSettings>,
        at: u64,
    ) -> Checked {
        let seen_before = mirror.peer_state().map(|peer| peer.points.last().copied());
        mirror.peer_view = view;
        let Some(peer) = mirror.peer_state().cloned() else {
            mirror.current_at = mirror.current_at.filter(|_| !mirror.role.is_source());
            return Ok(());
        };
        check_trouble(peer.trouble.as_deref())?;
        if peer.points.len() > STACK_LAYERS_MAX {
            return Err(invalid(format!("the peer reports {} points of mirror {}", peer.points.len(), mirror.name)));
        }
        if matches!(mirror.role, MirrorRole::Demoted { .. })
            && peer.role != MirrorRole::Replica
            && peer.term > mirror.term
        {
            mirror.role = MirrorRole::Replica;
        }
        let delivered = peer.points.last().copied();
        if mirror.role.is_source() {
            mirror.current_at = peer_current_at(mirror, seen_before == Some(delivered), at);
        }
        if mirror.role == MirrorRole::Replica && peer.role.is_source() {
            mirror.term = mirror.term.max(peer.term);
            if let Some(settings) = settings {
                check_settings(&settings, mirror.members.len())?;
                mirror.settings = settings;
            }
            // The source has gone back. If it stays idle, no other transfer will replace this one.
            let is_gone = mirror.incoming.as_ref().is_some_and(|incoming| !peer.points.contains(&incoming.point.id));
            // A first copy is always replaced, and until then shows that the volumes hold nothing else (M8).
            let must_stay = mirror.points.is_empty() && self.rules().protects_replicas_without_points();
            if is_gone && !must_stay {
                self.abort_transfer(mirror);
            }
        } else if mirror.role.is_source() && peer.role == MirrorRole::Replica {
            // After forced promotions or a restore, the replica can be ahead. It would never accept a handover then.
            if peer.term > mirror.term {
                mirror.term = peer.term.saturating_add(1);
            }
            if let Some(delivered) = delivered {
                self.prune_points(mirror, delivered, at);
            }
        }
        Ok(())
    }
}

/// A source's `current_at` after it has observed its peer. The stored time holds only for the point for which it was
/// confirmed, because a restore or a forced promotion can take the peer back to an earlier one.
fn peer_current_at(mirror: &Mirror, is_at_same_point: bool, now: u64) -> Option<u64> {
    let common = mirror.common_point()?;
    let confirmed = mirror.current_at.filter(|_| is_at_same_point || mirror.newest() == Some(common));
    // A time in the future comes from another host's clock, or from one that has been set back.
    [confirmed, Some(common.taken_at)].into_iter().flatten().filter(|time| *time <= now).max()
}

fn set_role(mirror: &mut Mirror, role: MirrorRole) {
    mirror.role = role;
    mirror.peer_view = PeerView::Unknown;
    (mirror.resync, mirror.trouble, mirror.claim_until, mirror.wants_point) = (None, None, 0, false);
}

pub(super) fn claim(mirror: &mut Mirror, until: u64) -> Checked {
    if until > 0 && mirror.role != MirrorRole::Replica {
        return Err(wrong_state(format!("only the replica of mirror {} can ask for a switchover", mirror.name)));
    }
    mirror.claim_until = until;
    Ok(())
}

pub(super) fn resync(mirror: &mut Mirror, how: Resync) -> Checked {
    let (name, peer) = (&mirror.name, &mirror.peer);
    let refuse = |why: String| Err(wrong_state(format!("cannot resync mirror {name}: {why}")));
    match mirror.role {
        MirrorRole::Primary => refuse(format!("this side is the primary; run `ashlar mirror demote {name}` first")),
        MirrorRole::Ended => refuse("it has been disabled".to_owned()),
        _ if mirror.peer_view == PeerView::Unknown => refuse(format!("{peer} has not answered yet")),
        _ if mirror.peer_state().is_none_or(|peer| !peer.role.is_source()) => {
            refuse(format!("{peer} is not the primary"))
        }
        // That side is about to become a replica too, which would leave the mirror without a source.
        MirrorRole::Demoted { .. } if mirror.state() == MirrorState::WaitingForPeer => {
            refuse(format!("{peer} is not the primary"))
        }
        MirrorRole::Demoted { .. } | MirrorRole::Replica => {
            (mirror.role, mirror.resync, mirror.has_own_writes) = (MirrorRole::Replica, Some(how), false);
            mirror.term = mirror.term.max(mirror.peer_state().map_or(0, |peer| peer.term));
            Ok(())
        }
    }
}
