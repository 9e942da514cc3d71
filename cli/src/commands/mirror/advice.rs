//! Explains what holds a mirror up, and what the operator should do next.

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

pub fn choose_a_side(name: &Name) -> String {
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
