//! Protects the backups of volumes from restored metadata, whose volumes and snapshots may be incomplete.

use super::apply;
use crate::error::CliError;
use ashlar_backup::BaseCutoff;
use ashlar_mds::backup::ClusterState;
use ashlar_schedule_types::{KEY_PREFIX, Stored};
use ashlar_types::control::{ControlRequest, SnapshotInfo};
use ashlar_wire_control::FromReply;

/// An overdue run would copy a damaged volume at once, and expire its good copies. Returns a line for each schedule.
pub fn pause_schedules(state: &mut ClusterState) -> Result<Vec<String>, CliError> {
    let all: Vec<Stored> = state.records_below(KEY_PREFIX).filter_map(|(_, it)| Stored::from_record(it)).collect();
    let mut lines = Vec::new();
    for stored in all.iter().filter(|it| !it.schedule.is_of_metadata() && !it.schedule.policy.paused) {
        let mut schedule = stored.schedule.clone();
        schedule.policy.paused = true;
        apply(state, stored.replace(&schedule))?;
        let aim = if schedule.is_tiering() { "no damaged volume moves" } else { "no good copy expires" };
        let name = schedule.name;
        lines.push(format!(
            "the restore pauses schedule {name}, so that {aim}; check its volumes, and then run \
             `ashlar schedule resume {name}`"
        ));
    }
    Ok(lines)
}

/// Makes the next backup of each volume read all data.
pub fn invalidate_bases(state: &mut ClusterState, now: u64) -> Result<(), CliError> {
    let listed = state.query(&ControlRequest::SnapshotList { volume: None }).and_then(Result::ok);
    let snapshots = Vec::<SnapshotInfo>::from_reply(listed.expect("listing all snapshots cannot fail"))?;
    apply(state, BaseCutoff::new(&snapshots, now).store())
}
