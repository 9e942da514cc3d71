//! Detects that a running task uses outdated names. A task reads the cluster's names of its volumes once, and an operator may then rename
//! or delete them and give the names to other volumes.

use crate::core::backup::Backup;
use crate::core::group_snapshot::GroupSnapshot;
use crate::core::task::{Task, Work};
use crate::core::{Snapshot, State, Volume};
use ashlar_types::Name;

/// The names that one run of a task started with, by API id.
#[derive(Clone, Debug)]
pub(in crate::service) struct Names {
    task: String,
    /// Some kinds of work hold a pool's or a volume's name themselves.
    pub work: Work,
    volumes: Vec<(String, Name)>,
    snapshot: Option<(String, Name)>,
}

impl Names {
    pub fn of(state: &State, task: &Task) -> Names {
        let (volumes, snapshot) = subjects(state, &task.work);
        Names {
            task: task.id().to_owned(),
            work: task.work.clone(),
            volumes: volumes.into_iter().filter_map(|id| Some((id.clone(), of_volume(state, id)?.clone()))).collect(),
            snapshot: snapshot.and_then(|id| Some((id.clone(), of_snapshot(state, id)?.clone()))),
        }
    }

    /// Whether the task has to start again. After a deletion it may still record its result, but not act on the cluster.
    pub fn are_outdated(&self, state: &State, acts_on_cluster: bool) -> bool {
        let differs = |then: &Name, now: Option<&Name>| now.map_or(acts_on_cluster, |now| now != then);
        state.get::<Task>(&self.task).is_some_and(|task| task.work != self.work)
            || self.volumes.iter().any(|(id, name)| differs(name, of_volume(state, id)))
            || self.snapshot.iter().any(|(id, name)| differs(name, of_snapshot(state, id)))
    }
}

fn of_volume<'a>(state: &'a State, id: &str) -> Option<&'a Name> {
    state.get::<Volume>(id).filter(|volume| volume.is_placed()).map(|volume| &volume.cluster_name)
}

fn of_snapshot<'a>(state: &'a State, id: &str) -> Option<&'a Name> {
    state.get::<Snapshot>(id).map(|snapshot| &snapshot.cluster_name)
}

/// Returns the ids of the volumes and the snapshot whose names the work keeps between transactions.
fn subjects<'a>(state: &'a State, work: &'a Work) -> (Vec<&'a String>, Option<&'a String>) {
    match work {
        Work::VolumeSettle { volume, .. }
        | Work::VolumeFit { volume }
        | Work::VolumeRetype { volume, .. }
        | Work::VolumeMove { volume, .. }
        | Work::VolumeFill { volume, .. }
        | Work::ImageDownload { volume, .. }
        | Work::ImageUpload { volume, .. }
        | Work::BackupRestore { volume, .. } => (vec![volume], None),
        Work::VolumeCopy { volume, source } => (vec![volume, source], None),
        Work::SnapshotSettle { snapshot } => {
            (state.get::<Snapshot>(snapshot).map(|of| &of.volume_id).into_iter().collect(), Some(snapshot))
        }
        Work::GroupSnapshotSettle { group_snapshot } => {
            let members = state.get::<GroupSnapshot>(group_snapshot).into_iter().flat_map(|whole| whole.parts(state));
            (members.map(|member| &member.volume_id).collect(), None)
        }
        Work::BackupCreate { backup, .. } => {
            state.get::<Backup>(backup).map(|of| (vec![&of.volume_id], of.snapshot_id.as_ref())).unwrap_or_default()
        }
        Work::VolumeRemove { .. }
        | Work::VolumeExtend { .. }
        | Work::ImageClone { .. }
        | Work::GroupFill { .. }
        | Work::GroupDelete { .. }
        | Work::BackupDelete { .. }
        | Work::ComputeTell { .. }
        | Work::QosApply { .. } => (Vec::new(), None),
    }
}
