//! What the cluster enforces of QoS specs. Whatever change gives a volume other QoS begins a task with it, in the same entry of the log, and that
//! tells the cluster: so no instance's death leaves the two apart.

use super::{FRONT_END, QosSpecs, types_of};
use crate::core::task::{Task, Work};
use crate::core::volume::{Status, Volume};
use crate::core::volume_type::{self, VolumeType};
use crate::core::{Draft, State};
use ashlar_types::control::ControlRequest;
use ashlar_types::qos::{Qos, QosError, Setting};
use std::collections::BTreeSet;
use uuid::Uuid;

/// In one command.
const VOLUMES_MAX: usize = 500;

impl QosSpecs {
    /// Keys that it doesn't know are for somebody else, as with Cinder's drivers.
    pub(super) fn for_cluster(&self) -> Result<Qos, QosError> {
        if self.consumer == FRONT_END {
            return Ok(Qos::default());
        }
        let settings = self.specs.iter().filter_map(|(key, value)| Some(Setting::new(key, value.as_deref()?)));
        let known = settings.filter(|setting| !matches!(setting, Err(QosError::Unknown(_))));
        Qos::default().with(&known.collect::<Result<Vec<_>, _>>()?)
    }
}

/// Specs are checked as they are stored. Of those that an older version has stored unchecked, wrong ones say nothing.
fn of_specs(specs: Option<&QosSpecs>) -> Qos {
    specs.and_then(|specs| specs.for_cluster().ok()).unwrap_or_default()
}

fn of_type(state: &State, volume_type: &VolumeType) -> Qos {
    of_specs(volume_type.qos_specs_id.as_deref().and_then(|id| state.get::<QosSpecs>(id)).map(|specs| &**specs))
}

/// What the volume's type prescribes.
pub fn of_volume(state: &State, volume: &Volume) -> Qos {
    volume_type::of_volume(state, volume).map(|volume_type| of_type(state, volume_type)).unwrap_or_default()
}

/// Of every change, when all else is in its draft. Volumes that have no QoS specs before or after keep what an operator has set.
pub fn follow(draft: &mut Draft<'_>, task: Uuid) {
    let state = draft.state();
    // Then a volume may still have what its type no longer says.
    let is_behind = || state.all::<Task>().any(|task| matches!(task.work, Work::QosApply { .. }));
    if state.all::<QosSpecs>().next().is_none() && !is_behind() {
        return;
    }
    let acts = |qos: Qos| qos != Qos::default();
    let mut types = BTreeSet::new();
    for (before, after) in draft.changed::<QosSpecs>() {
        let Some(before) = before else { continue };
        if acts(of_specs(Some(before))) || acts(of_specs(after.as_ref())) {
            types.extend(types_of(state, &before.id).map(|volume_type| volume_type.id.clone()));
        }
    }
    for (before, after) in draft.changed::<VolumeType>() {
        if let (Some(before), Some(after)) = (before, after)
            && of_type(state, before) != of_type(state, &after)
        {
            types.insert(after.id);
        }
    }
    let mut volumes = Vec::new();
    for (before, after) in draft.changed::<Volume>() {
        let Some(after) = after.filter(Volume::is_placed) else { continue };
        let had = before.is_some_and(|before| acts(of_volume(state, before)));
        let is_retyped = before.is_some_and(|before| before.volume_type_id != after.volume_type_id);
        let is_due = is_retyped || before.is_none_or(|before| may_be_new_to_cluster(before, &after));
        if is_due && (had || acts(of_volume(state, &after)) || (is_retyped && is_behind())) {
            volumes.push(after.id);
        }
    }
    if !types.is_empty() || !volumes.is_empty() {
        draft.begin(task, Work::QosApply { types: types.into_iter().collect(), volumes });
    }
}

/// A copy comes into the cluster some time after its record was made, and a migration puts another volume in its place.
fn may_be_new_to_cluster(before: &Volume, after: &Volume) -> bool {
    (before.status == Status::Creating && after.status != Status::Creating)
        || (&before.cluster_name, &before.pool) != (&after.cluster_name, &after.pool)
}

/// The ids of the volumes that a task is for.
pub fn concerned(state: &State, types: &[String], volumes: &[String]) -> Vec<String> {
    let mut ids = volumes.to_vec();
    if !types.is_empty() {
        let is_of_type = |volume: &Volume| volume.volume_type_id.as_ref().is_some_and(|id| types.contains(id));
        ids.extend(state.all::<Volume>().filter(|volume| is_of_type(volume)).map(|volume| volume.id.clone()));
    }
    ids
}

/// Gives the first of these volumes, and those next to it that are to have the same, what their types say now. Returns how many are dealt with.
pub fn apply(draft: &mut Draft<'_>, ids: &[String]) -> usize {
    let state = draft.state();
    let (mut names, mut wanted, mut count) = (Vec::new(), None, 0);
    for id in ids.iter().take(VOLUMES_MAX) {
        if let Some(volume) = state.get::<Volume>(id).filter(|volume| volume.is_placed()) {
            let qos = of_volume(state, volume);
            if *wanted.get_or_insert(qos) != qos {
                break;
            }
            names.push(volume.cluster_name.clone());
        }
        count += 1;
    }
    if let Some(qos) = wanted {
        draft.command(ControlRequest::VolumeSetQos { names, qos: Box::new(qos) });
    }
    count
}
