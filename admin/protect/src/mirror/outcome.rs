//! Describes the state in which a procedure has left a mirror.

use ashlar_mirror_core::procedure::Stage;
use ashlar_types::mirror::Mirror;
use ashlar_types::mirror::MirrorRole::{Demoted, Ended, Primary, Replica};

/// `stage` is the first stage of a procedure that has succeeded.
pub fn describe(stage: Stage, mirror: &Mirror) -> String {
    match stage {
        Stage::Sync(_) => format!("{} has all earlier writes", mirror.peer),
        Stage::Disable { delete_replica, .. } => describe_disabled(mirror, delete_replica),
        _ => describe_role(mirror),
    }
}

fn describe_disabled(mirror: &Mirror, delete_replica: bool) -> String {
    let Mirror { name, peer, role, points, kept, .. } = mirror;
    match (role, kept.is_empty()) {
        _ if delete_replica => format!("disabled, and {peer} no longer holds a replica"),
        (Primary | Ended, _) => {
            format!("disabled; a complete replica stays until `ashlar mirror disable {name}` runs on {peer}")
        }
        _ if !points.is_empty() => {
            "disabled; its volumes are now ordinary ones, with the data of the newest point".to_owned()
        }
        _ if mirror.has_data_without_point() => {
            "disabled; its volumes are now ordinary ones, with the data that they had".to_owned()
        }
        (_, true) => "disabled before its first copy was complete".to_owned(),
        (_, false) => format!(
            "disabled during a full copy, so its volumes are empty; their earlier data is in the snapshots {}",
            kept.iter().map(|snapshot| snapshot.as_str()).collect::<Vec<_>>().join(", ")
        ),
    }
}

fn describe_role(mirror: &Mirror) -> String {
    match mirror.role {
        Primary => "this side is the primary".to_owned(),
        Demoted { .. } => "this side is demoted, and accepts no writes".to_owned(),
        Replica => format!("this side is the replica of {}", mirror.peer),
        Ended => "disabled".to_owned(),
    }
}
