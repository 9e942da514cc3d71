//! Decides which operations a volume allows, given what else is going on with it. The manual's table of combinations
//! (docs/reference/combinations.md) is generated from [`is_refused`].
//!
//! The log is replayed through these rules, so a decision must never change at a released level.

mod requests;

use super::volume::Volume;
use crate::state::rules::Rules;
use crate::state::volumes::jobs::job::JobRecord;
use crate::state::{ClusterState, wrong_state};
use ashlar_types::control::ControlError;
use ashlar_types::job::JobKind;
use ashlar_types::mirror::{Mirror, MirrorRole};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::state) enum Operation {
    Attach,
    /// Attach it to one more gateway, beside others.
    Share,
    Snapshot,
    /// Clone one of its snapshots.
    Clone,
    /// Lock one of its snapshots.
    Lock,
    Revert,
    Extend,
    Shrink,
    /// The shrink of 0.1.0, in which the client discards the end and then sets the size.
    ShrinkWithoutJob,
    Rename,
    Delete,
    Flatten,
    /// Migrate, encrypt or re-key it.
    Move,
    MakeEager,
    MakeIndependent,
    MakeNonpersistent,
    /// Enable a mirror, or join one.
    Mirror,
    /// Take a point of its mirror.
    TakePoint,
}

/// A volume can be in several conditions at once. For example, a mirrored volume can be zeroed while it is copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::state) enum Condition {
    Activity(Activity),
    Nonpersistent,
    /// It belongs to a mirror, of which this side is the primary.
    Primary,
    /// It belongs to a mirror, of which this side is a replica or is demoted.
    Standby,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::state) enum Activity {
    Zeroing,
    Flattening,
    /// Its job copies a source outside the cluster.
    Importing,
    Shrinking,
    /// A move copies its layers, before the cutover.
    Copying,
    /// A move copies the rest, after the cutover.
    Arriving,
    /// A restore or an import is replacing its contents.
    Overwriting,
}

/// Neither match has a wildcard, so a new operation or condition does not compile until each combination is decided.
pub(super) fn is_refused(operation: Operation, condition: Condition, rules: Rules) -> bool {
    use Operation as O;
    let (by_activity, by_nonpersistence, by_primary, by_standby): (&[Activity], _, _, _) = {
        use Activity::{Arriving, Copying, Flattening, Importing, Overwriting, Shrinking, Zeroing};
        const JOBS: &[Activity] = &[Zeroing, Flattening, Importing, Shrinking, Copying, Arriving];
        match operation {
            O::Attach => (&[], false, false, true),
            O::Share => (&[Shrinking], true, false, true),
            O::Snapshot => (&[], true, false, true),
            // A locked snapshot must not depend on a source, which can be replaced.
            O::Clone | O::Lock => (&[Importing], false, false, false),
            O::Revert => (&[], true, !rules.reverts_mirrored_volumes(), true),
            O::Extend => (&[Shrinking], false, false, true),
            O::Shrink => (JOBS, true, true, true),
            O::ShrinkWithoutJob => (&[Shrinking], true, true, true),
            O::Rename => (JOBS, false, true, true),
            O::Delete | O::MakeIndependent => (&[], false, true, true),
            O::Flatten => (JOBS, false, false, false),
            O::Move => {
                let by_mirror = !rules.moves_mirrored_volumes();
                (JOBS, !rules.moves_nonpersistent_volumes(), by_mirror, by_mirror)
            }
            O::MakeEager => (&[Flattening, Importing, Shrinking, Arriving], true, false, false),
            O::MakeNonpersistent => (&[Zeroing, Copying], false, true, true),
            O::Mirror => (&[Shrinking, Overwriting], true, true, true),
            // Half a restore would replace the replica's last good point.
            O::TakePoint => (&[Overwriting], false, false, false),
        }
    };
    match condition {
        Condition::Activity(activity) => by_activity.contains(&activity),
        Condition::Nonpersistent => by_nonpersistence,
        Condition::Primary => by_primary,
        Condition::Standby => by_standby,
    }
}

impl Operation {
    /// The verb in a refusal, and its participle with the reason why a non-persistent volume refuses.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Operation::Attach => ("attach", "attached"),
            Operation::Share => ("attach", "shared: its writes belong to a single attachment"),
            Operation::Snapshot => ("snapshot", "snapshotted: its writes are discarded on detach"),
            Operation::Clone => ("clone", "cloned"),
            Operation::Lock => ("lock a snapshot of", "locked"),
            Operation::Revert => ("revert", "reverted: it returns to its base automatically on detach"),
            Operation::Extend => ("extend", "extended"),
            Operation::Shrink | Operation::ShrinkWithoutJob => {
                ("shrink", "shrunk: its base still covers the full size")
            }
            Operation::Rename => ("rename", "renamed"),
            Operation::Delete => ("delete", "deleted"),
            Operation::Flatten => ("flatten", "flattened"),
            Operation::Move => ("migrate", "migrated: its base would not be migrated with it"),
            Operation::MakeEager => {
                ("zero", "made eager: the zeroes would be discarded on detach, like all other writes")
            }
            Operation::MakeIndependent | Operation::MakeNonpersistent => ("change the disk mode of", "changed"),
            Operation::Mirror => ("mirror", "mirrored: its writes are discarded on detach"),
            Operation::TakePoint => ("take a mirror's point of", "mirrored"),
        }
    }
}

/// A condition, with what a refusal has to name.
#[derive(Clone, Copy)]
enum Cause<'a> {
    Mirror(&'a Mirror),
    Nonpersistent,
    Job(Activity, &'a JobRecord),
    /// The gateway name of the restore or import.
    Overwriter(&'a str),
}

impl Cause<'_> {
    fn condition(self) -> Condition {
        match self {
            Cause::Mirror(mirror) if mirror.role == MirrorRole::Primary => Condition::Primary,
            Cause::Mirror(_) => Condition::Standby,
            Cause::Nonpersistent => Condition::Nonpersistent,
            Cause::Job(activity, _) => Condition::Activity(activity),
            Cause::Overwriter(_) => Condition::Activity(Activity::Overwriting),
        }
    }
}

impl ClusterState {
    pub(in crate::state) fn admit(&self, volume: &Volume, operation: Operation) -> Result<(), ControlError> {
        self.admit_by(volume, operation, |_| true)
    }

    /// Like [`ClusterState::admit`], but considers only the conditions that `counts` selects.
    pub(super) fn admit_by(
        &self,
        volume: &Volume,
        operation: Operation,
        counts: impl Fn(Condition) -> bool,
    ) -> Result<(), ControlError> {
        let refuses =
            |cause: &Cause| counts(cause.condition()) && is_refused(operation, cause.condition(), self.rules());
        self.causes(volume)
            .find(refuses)
            .map_or(Ok(()), |cause| Err(wrong_state(self.refusal(volume, operation, cause))))
    }

    /// The lasting conditions come first, so that nobody waits for a job only to be refused afterwards.
    fn causes<'a>(&'a self, volume: &'a Volume) -> impl Iterator<Item = Cause<'a>> {
        let own_job = self.volumes.jobs.of(volume.id()).map(|job| match job.kind {
            JobKind::Zero => Cause::Job(Activity::Zeroing, job),
            JobKind::Flatten if self.stands_on_source(self.backing_of(volume)) => Cause::Job(Activity::Importing, job),
            JobKind::Flatten => Cause::Job(Activity::Flattening, job),
            JobKind::Shrink(_) => Cause::Job(Activity::Shrinking, job),
            JobKind::Migrate(_) => Cause::Job(Activity::Arriving, job),
        });
        let causes = [
            self.mirror_of(volume.id()).map(Cause::Mirror),
            self.is_nonpersistent(volume.id()).then_some(Cause::Nonpersistent),
            self.copy_job_of(volume.id()).map(|job| Cause::Job(Activity::Copying, job)),
            own_job,
            volume.overwriter().map(|it| Cause::Overwriter(&it.gateway)),
        ];
        causes.into_iter().flatten()
    }

    fn refusal(&self, volume: &Volume, operation: Operation, cause: Cause) -> String {
        let (name, (verb, participle)) = (&volume.name, operation.words());
        let refusal = format!("cannot {verb} volume {name}");
        match cause {
            Cause::Mirror(mirror) => format!("{refusal}: {}", self.mirror_obstacle(volume, operation, mirror)),
            Cause::Nonpersistent => {
                let other_ways = match operation {
                    Operation::Share => {
                        "attach it without --shared, give each gateway a clone of one of its snapshots, or "
                    }
                    _ => "",
                };
                format!(
                    "volume {name} is independent-nonpersistent and can't be {participle}; {other_ways}run `volume set \
                     {name} --disk-mode dependent` first"
                )
            }
            Cause::Job(Activity::Importing, job) => {
                format!("{refusal}: it is still being copied into the cluster ({}); wait for the job to finish", job.id)
            }
            Cause::Job(_, job) => {
                let what = match job.kind {
                    JobKind::Flatten => "being flattened",
                    JobKind::Zero => "being zeroed",
                    JobKind::Shrink(_) => "being shrunk",
                    JobKind::Migrate(_) => "migrating",
                };
                let cancel =
                    if self.backing(job.volume).tail().is_some() { "" } else { ", or cancel it with `job cancel`" };
                format!("volume {name} is {what} ({}); wait for the job to finish{cancel}", job.id)
            }
            Cause::Overwriter(gateway) => format!(
                "{refusal}: it holds an unfinished restore or import ({gateway}); wait for that, repeat it if it was \
                 interrupted, or accept the partial data with `ashlar volume detach {name}`"
            ),
        }
    }

    fn mirror_obstacle(&self, volume: &Volume, operation: Operation, mirror: &Mirror) -> String {
        let Mirror { name, peer, .. } = mirror;
        if operation == Operation::Mirror {
            return format!("it already belongs to mirror {name}");
        }
        if is_refused(operation, Condition::Primary, self.rules()) {
            return format!("it is mirrored with {peer}; run `ashlar mirror disable {name}` first");
        }
        let way = match mirror.newest().filter(|point| volume.snapshots.contains_key(&point.id.snapshot())) {
            Some(point) => format!(
                "read {}, or run `ashlar mirror test-failover {name}` or `ashlar mirror failover {name}`",
                point.id.disk(&volume.name)
            ),
            None => mirror.why_no_point(),
        };
        format!("this side of its mirror is not the primary; {way}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::Level;
    use std::fmt::Write;

    fn table() -> String {
        use Operation as O;
        let activity = Condition::Activity;
        let columns = [
            (activity(Activity::Zeroing), "zeroing"),
            (activity(Activity::Flattening), "flattening"),
            (activity(Activity::Importing), "importing"),
            (activity(Activity::Shrinking), "shrinking"),
            (activity(Activity::Copying), "copying"),
            (activity(Activity::Arriving), "arriving"),
            (activity(Activity::Overwriting), "overwriting"),
            (Condition::Nonpersistent, "non-persistent"),
            (Condition::Primary, "primary"),
            (Condition::Standby, "standby"),
        ];
        let rows = [
            (O::Attach, "attach"),
            (O::Share, "attach shared"),
            (O::Snapshot, "snapshot"),
            (O::Clone, "clone"),
            (O::Lock, "lock a snapshot"),
            (O::Revert, "revert"),
            (O::Extend, "extend"),
            (O::Shrink, "shrink"),
            (O::Rename, "rename"),
            (O::Delete, "delete"),
            (O::Flatten, "flatten"),
            (O::Move, "migrate, encrypt, re-key"),
            (O::MakeEager, "make eager"),
            (O::MakeIndependent, "make independent"),
            (O::MakeNonpersistent, "make non-persistent"),
            (O::Mirror, "mirror"),
            (O::TakePoint, "take a mirror's point"),
        ];
        let mut text =
            format!("| operation | {} |\n|{}\n", columns.map(|(_, name)| name).join(" | "), " --- |".repeat(11));
        for (operation, name) in rows {
            let cells =
                columns.map(|(it, _)| if is_refused(operation, it, Rules(Level::NEWEST)) { " no |" } else { " |" });
            writeln!(text, "| {name} |{}", cells.concat()).expect("a string takes any text");
        }
        text
    }

    #[test]
    fn the_manual_has_the_table_of_combinations() {
        let manual = include_str!("../../../../../docs/reference/combinations.md");
        assert!(manual.contains(&table()), "put this table into docs/reference/combinations.md:\n{}", table());
    }
}
