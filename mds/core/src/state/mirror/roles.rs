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
        for volume in volumes_of(mirror).map(|id| &self.volumes[&id]) {
            if let Some(holder) = volume.own_attachments().next().filter(|_| !force) {
                return Err(ControlError::Attached { name: volume.name.to_string(), holder: holder.gateway.clone() });
            }
        }
        if self.mirrors.writable.contains(&mirror.id) {
            self.take_point(mirror, point, at)?;
        }
        self.detach_members(mirror);
        self.mirrors.writable.remove(&mirror.id);
        set_role(mirror, MirrorRole::Demoted { hand_over });
        Ok(())
    }

    pub(super) fn promote(&mut self, mirror: &mut Mirror, force: bool, point: Option<PointId>) -> Checked {
        let refuse = |why: &str| Err(wrong_state(format!("cannot promote mirror {}: {why}", mirror.name)));
        let newest = match (mirror.role, mirror.newest()) {
            (MirrorRole::Primary, _) => return refuse("this side is already the primary"),
            (MirrorRole::Ended, _) => return refuse("it has been disabled"),
            (_, None) => return refuse("its first copy is not complete"),
            (_, Some(newest)) => newest.id,
        };
        let point = point.unwrap_or(newest);
        let taken_at = mirror.point(point).ok_or_else(|| not_found("point", point))?.taken_at;
        let is_handed_over = mirror.role == MirrorRole::Replica && mirror.state() == MirrorState::HandedOver;
        if !(force || is_handed_over && point == newest) {
            return refuse("writes could be lost; use `ashlar mirror switchover`, or `ashlar mirror failover --force`");
        }
        if mirror.incoming.take().is_some() || point != newest {
            self.reset_members(mirror, Some(point), None);
        }
        if point != newest {
            self.set_points_aside(mirror, Some(point));
            mirror.current_at = Some(taken_at);
        }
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
        mirror.peer_view = view;
        let Some(peer) = mirror.peer_state().cloned() else {
            mirror.current_at = mirror.current_at.filter(|_| !mirror.role.is_source());
            return Ok(());
        };
        check_trouble(peer.trouble.as_deref())?;
        if peer.points.len() > STACK_LAYERS_MAX {
            return Err(invalid(format!("the peer reports {} points of mirror {}", peer.points.len(), mirror.name)));
        }
        if matches!(mirror.role, MirrorRole::Demoted { .. }) && peer.role.is_source() && peer.term > mirror.term {
            mirror.role = MirrorRole::Replica;
        }
        if mirror.role == MirrorRole::Replica && peer.role.is_source() {
            mirror.term = mirror.term.max(peer.term);
            if let Some(settings) = settings {
                check_settings(&settings, mirror.members.len())?;
                mirror.settings = settings;
            }
        } else if mirror.role.is_source() && peer.role == MirrorRole::Replica {
            // After forced promotions or a restore, the replica can be ahead. It would never accept a handover then.
            if peer.term > mirror.term {
                mirror.term = peer.term.saturating_add(1);
            }
            match peer.points.last().map(|id| mirror.point(*id).map(|point| (point.id, point.taken_at))) {
                Some(Some((delivered, taken_at))) => {
                    // The replica may have been restored to an earlier point, which ends where the next one was taken.
                    let next = mirror.points.iter().skip_while(|point| point.id != delivered).nth(1);
                    let known = mirror.current_at.filter(|at| next.is_none_or(|next| *at < next.taken_at));
                    mirror.current_at = known.max(Some(taken_at));
                    self.prune_points(mirror, delivered, at);
                }
                Some(None) => {}
                None => mirror.current_at = None,
            }
        }
        Ok(())
    }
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
        MirrorRole::Demoted { .. } | MirrorRole::Replica => {
            (mirror.role, mirror.resync) = (MirrorRole::Replica, Some(how));
            mirror.term = mirror.term.max(mirror.peer_state().map_or(0, |peer| peer.term));
            Ok(())
        }
    }
}
