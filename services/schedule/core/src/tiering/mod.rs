//! One run of a tiering schedule: begins the moves that are due, as far as the limit and the pools' space allow. The
//! moves are ordinary jobs, so they go on without the scheduler.

mod survey;

pub use survey::{Placement, Survey, Verdict, survey};

use crate::{Host, RequestError};
use ashlar_schedule_types::{Moves, Outcome, Schedule, Stored, Tiering};
use ashlar_types::control::{ControlRequest, VolumeInfo};
use ashlar_types::job::{JobInfo, JobKind};
use ashlar_types::{PoolId, VolumeId, format_bytes};
use ashlar_wire_control::records::Changed;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A new leader has no reports for a moment, and neither has a gateway that restarts.
const REPORT_WAIT_MILLIS: u64 = 5000;
/// Each refusal is a log entry, and most have the same cause.
const REFUSALS_MAX: usize = 20;

/// Bytes, without replicas or parity.
#[derive(Clone, Debug, Default)]
pub struct Space {
    /// What a pool can take before it is nearly full. A pool is missing while that is unknown.
    pub room: BTreeMap<PoolId, u64>,
    /// What each volume stores or has reserved, with its snapshots. Hidden volumes are listed too.
    pub volumes: BTreeMap<VolumeId, u64>,
}

/// Each move also rewrites the schedule, which fences every scheduler that has not counted that move.
pub(crate) async fn run(
    host: &impl Host,
    stored: &mut Stored,
    schedule: &mut Schedule,
) -> Result<Outcome, RequestError> {
    let mut found = survey(host, schedule, || host.now()).await?;
    if found.volumes.iter().any(|placement| matches!(placement.verdict, Verdict::Silent(_))) {
        host.sleep(REPORT_WAIT_MILLIS).await;
        found = survey(host, schedule, || host.now()).await?;
    }
    let tiering = schedule.policy.tiering.clone().expect("`begin` has checked the schedule");
    let (mut outcome, mut moves) =
        (Outcome { skipped: found.skipped.len() as u64, ..Outcome::default() }, Moves::default());
    found.flaws.iter().for_each(|flaw| outcome.fail(flaw.subject.clone(), &flaw.reason));
    let due = due_moves(&found, &mut outcome);
    let running: Vec<(&JobInfo, PoolId)> = found.jobs.iter().filter_map(|job| move_into(&tiering, job)).collect();
    let mut slots = (tiering.moves_max as usize).saturating_sub(running.len());
    let is_stuck = |job: &JobInfo| job.paused || job.trouble.is_some();
    if let (0, [_, ..], [(job, _), ..]) = (slots, &due[..], &running[..])
        && running.iter().all(|(job, _)| is_stuck(job))
    {
        let reason = "it is paused or blocked, and other volumes wait for it; see `ashlar job list`";
        outcome.fail(format!("{} of volume {}", job.id, job.volume_name), reason);
    }
    let mut space = if slots > 0 && !due.is_empty() { space_after(host, &running).await? } else { Space::default() };
    let mut refusals = 0;
    for Placement { volume, verdict, .. } in due {
        if slots == 0 || refusals == REFUSALS_MAX {
            moves.waiting += 1;
            continue;
        }
        let (to, count) = match verdict {
            Verdict::ToFast => (&tiering.fast, &mut moves.to_fast),
            _ => (&tiering.cheap, &mut moves.to_cheap),
        };
        let (subject, need) =
            (format!("volume {}", volume.name), space.volumes.get(&volume.id).map_or(volume.size, |it| *it));
        let Some(room) = space.room.get_mut(&to.id) else {
            outcome.fail(subject, &format!("the free space of pool {} is unknown; see `ashlar status`", to.name));
            continue;
        };
        if need > *room || *room == 0 {
            let (name, need, room) = (&to.name, format_bytes(need), format_bytes(*room));
            outcome.fail(
                subject,
                &format!("it needs {need}, and pool {name} has room for {room} before it is nearly full"),
            );
            continue;
        }
        let (name, pool) = (volume.name.clone(), to.name.clone());
        let migrate = ControlRequest::VolumeMigrate { name, pool, provision: None, rate: tiering.rate };
        match host.call(stored.replace_with(schedule, migrate)).await {
            Ok(Changed { revision, .. }) => {
                *stored = Stored { schedule: schedule.clone(), revision };
                (*room, *count, slots) = (*room - need, *count + 1, slots - 1);
            }
            Err(RequestError::Refused(why)) => {
                outcome.fail(subject, &why.to_string());
                refusals += 1;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(Outcome { moves: Some(moves), ..outcome })
}

/// Volumes that are in use come first, and then those that have been idle longest. Counts the others in `outcome`.
fn due_moves<'a>(found: &'a Survey, outcome: &mut Outcome) -> Vec<&'a Placement> {
    let mut due = Vec::new();
    for placement in &found.volumes {
        let subject = || format!("volume {}", placement.volume.name);
        match &placement.verdict {
            Verdict::Stays | Verdict::Busy => outcome.unchanged += 1,
            Verdict::ToCheap | Verdict::ToFast => due.push(placement),
            Verdict::Silent(gateway) => {
                outcome.fail(subject(), &format!("cannot tell whether it is idle: gateway {gateway} does not report"));
            }
            Verdict::Blocked(reason) => outcome.fail(subject(), reason),
        }
    }
    due.sort_by_key(|placement| (placement.verdict != Verdict::ToFast, Reverse(placement.idle_seconds)));
    due
}

fn move_into<'a>(tiering: &Tiering, job: &'a JobInfo) -> Option<(&'a JobInfo, PoolId)> {
    let JobKind::Migrate(migration) = job.kind else { return None };
    tiering.pools().contains(&migration.pool).then_some((job, migration.pool))
}

/// The space that is left when the running moves have ended.
async fn space_after(host: &impl Host, running: &[(&JobInfo, PoolId)]) -> Result<Space, RequestError> {
    let volumes = if running.is_empty() { Vec::new() } else { crate::reads::volumes(host).await? };
    // The space is read last, so that it includes a move that has ended before the volumes were listed.
    let mut space = host.space().await?;
    for (job, pool) in running {
        let volume: Option<&VolumeInfo> = volumes.iter().find(|volume| volume.name == job.volume_name);
        // After the cutover, the data is in the volume's parent. A clone brings its parent's data along too.
        let own = volume.filter(|volume| volume.pool != *pool).map(|volume| volume.id);
        let parent = volume.and_then(|volume| Some(volume.origin.as_ref()?.base.volume));
        let whole: u64 = own.iter().chain(&parent).filter_map(|id| space.volumes.get(id)).sum();
        space.room.entry(*pool).and_modify(|room| *room = room.saturating_sub(whole.saturating_sub(job.filled)));
    }
    Ok(space)
}
