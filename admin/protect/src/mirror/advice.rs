//! Explains what holds a mirror up, and what the operator should do next.

use ashlar_mirror_core::procedure::{Refusal, Stage, is_peer_handing_over};
use ashlar_ops::point::point_of;
use ashlar_types::Name;
use ashlar_types::mirror::{Link, Mirror, MirrorRole, MirrorState};
use std::cmp::Ordering;

/// The most basic error of the link and the two sides.
pub fn trouble(mirror: &Mirror, link: Option<&Link>) -> Option<String> {
    let of_peer = || Some(format!("{} reports: {}", mirror.peer, mirror.peer_state()?.trouble.as_ref()?));
    link.and_then(|link| link.trouble.clone()).or_else(|| mirror.trouble.clone()).or_else(of_peer)
}

/// For a mirror that makes no progress although no error is known.
pub fn check_services(peer: &Name) -> String {
    format!("check that `ashlar api` runs here and on {peer}, and that each reaches the other's endpoint")
}

fn choose_a_side(name: &Name) -> String {
    format!(
        "choose the side to keep, and run `ashlar mirror demote {name}` and `ashlar mirror resync {name}` on the other"
    )
}

pub fn next_step(mirror: &Mirror) -> Option<String> {
    use MirrorState as S;
    let Mirror { name, peer, role, .. } = mirror;
    let run = |command: &str, is_here: bool| {
        format!("run `ashlar mirror {command} {name}` on {}", if is_here { "this side" } else { peer.as_str() })
    };
    let is_replica = *role == MirrorRole::Replica;
    Some(match mirror.state() {
        S::Mirroring if mirror.is_paused() => format!("it is paused; {}", run("resume", !is_replica)),
        S::WaitingForPeer | S::FirstCopy | S::Mirroring | S::HandingOver | S::Resyncing => return None,
        S::HandedOver => format!("{}, which loses nothing", run("failover", is_replica)),
        S::SplitBrain => match mirror.term.cmp(&mirror.peer_state()?.term) {
            Ordering::Less => format!("to continue with the data of {peer}, {}", run("failback", true)),
            Ordering::Greater => format!("to continue with this side's data, {}", run("failback", false)),
            Ordering::Equal => choose_a_side(name),
        },
        S::Diverged => {
            let follows = is_replica || mirror.peer_state()?.role == MirrorRole::Primary;
            format!("{}, which keeps its diverged writes as snapshots", run("resync", follows))
        }
        S::NoPrimary => format!("run `ashlar mirror failover {name} --force` on the side to keep"),
        S::Ending if *role == MirrorRole::Ended => {
            format!("wait for {peer}, or {} to keep the replica", run("disable", true))
        }
        S::Orphaned | S::Ending => format!("{} to release the volumes", run("disable", true)),
    })
}

pub fn refusal(refusal: Refusal, mirror: &Mirror) -> String {
    use Refusal as R;
    let Mirror { name, peer, .. } = mirror;
    match refusal {
        R::Disabled => "it has been disabled".to_owned(),
        R::NotAccepted => trouble(mirror, None).unwrap_or_default(),
        R::Broken => format!("its state is {}; {}", mirror.state().word(), next_step(mirror).unwrap_or_default()),
        R::PromotedMeanwhile => "this side was promoted".to_owned(),
        R::DemotedMeanwhile => "another command has demoted this side".to_owned(),
        R::SyncOnReplica => format!("this side is the replica; run the command on {peer}"),
        R::ResyncOnPrimary => format!(
            "this side is the primary; to replace its data with that of {peer}, run `ashlar mirror demote {name}` first"
        ),
        R::AlreadyPrimary => "this side is already the primary".to_owned(),
        R::NoPoint(point) => point_of(mirror, point).err().unwrap_or_default(),
        R::WouldLoseWrites => format!(
            "writes could be lost; use `ashlar mirror switchover` if {peer} is up, or accept the loss with --force"
        ),
        R::Demoted => format!("this side is demoted; switch over to {peer} first"),
        R::PeerDemoted => format!("{peer} is demoted; switch over to this side first"),
        R::PeerNotPrimary => format!("{peer} is not the primary"),
        R::PeerLacksMirror => format!("{peer} does not have the mirror"),
        R::ClaimRefused => {
            let error = mirror.peer_state().and_then(|state| state.trouble.as_deref());
            format!("{peer} cannot hand over: {}", error.unwrap_or_default())
        }
        R::NotTakenOver => format!(
            "{peer} has not taken over from this side; to swap the roles, use `ashlar mirror switchover {name}`"
        ),
        R::PeerBehind => format!("this side is the primary, and {peer} is behind; run the failback on {peer}"),
        R::TookOver => format!("this side took over from {peer}; run the failback on {peer}"),
        R::SameTerm => choose_a_side(name),
        R::PeerMayHaveWrites => format!("{peer} may have writes that this side lacks; omit --delete-replica"),
        R::DeleteOnReplica => "--delete-replica works only on the primary".to_owned(),
        R::DisableOnReplica => format!(
            "this side is not the primary; disable the mirror on {peer} first, or use --force if {peer} is lost"
        ),
        R::ClaimExpired
        | R::FirstCopyIncomplete
        | R::DemotionForbidden
        | R::Unreachable
        | R::Outdated
        | R::TimedOut => {
            unreachable!("only an unattended request is refused with {refusal:?}")
        }
    }
}

/// What remains when a command stops waiting in this stage.
pub fn aftermath(stage: Stage, mirror: &Mirror) -> &'static str {
    const HANDOVER: &str = "the old primary is demoted, and the switchover continues in the background";
    match stage {
        Stage::Accept { .. } => "the mirror was not created",
        Stage::FirstCopy => "the first copy continues in the background",
        Stage::AwaitResync { .. } => "the resync continues in the background",
        Stage::AwaitRemoval => "the volumes here are released, and the request to delete the replica stays",
        Stage::AwaitPeerPromotion => HANDOVER,
        Stage::Claim { .. } if is_peer_handing_over(mirror) => HANDOVER,
        Stage::Claim { is_sent: true, .. } => "the request was withdrawn; check both roles with `ashlar mirror status`",
        _ if mirror.role == MirrorRole::Primary => "this side is still the primary",
        _ => "this side is not the primary",
    }
}
