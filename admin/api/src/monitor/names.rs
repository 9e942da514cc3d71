//! Collects display names from the volume API's records in memory.

use ashlar_display::names::{Kind, Names, Object, Presence, parse};
use ashlar_volume_api::core::backup::Backup;
use ashlar_volume_api::core::group::Group;
use ashlar_volume_api::core::group_snapshot::GroupSnapshot;
use ashlar_volume_api::core::identity::{Project, Role, User};
use ashlar_volume_api::core::names::{FormerName, ProjectName, given};
use ashlar_volume_api::core::report::Binned;
use ashlar_volume_api::core::volume_type::VolumeType;
use ashlar_volume_api::core::{Document, Snapshot, State, Volume};

/// Only copies pointers, since the state is locked. The returned function does the work.
pub fn prepare(state: &State) -> Box<dyn FnOnce() -> Names + Send> {
    let tables = [
        table::<Volume>(state, volume),
        table::<Binned<Volume>>(state, |it| Object { presence: Presence::InBin, ..volume(&it.0) }),
        table::<Snapshot>(state, snapshot),
        table::<Binned<Snapshot>>(state, |it| Object { presence: Presence::InBin, ..snapshot(&it.0) }),
        table::<Backup>(state, |it| owned(Kind::Backup, it, it.name.as_deref())),
        table::<Group>(state, |it| owned(Kind::Group, it, it.name.as_deref())),
        table::<GroupSnapshot>(state, |it| owned(Kind::GroupSnapshot, it, it.name.as_deref())),
        table::<VolumeType>(state, |it| Object::new(Kind::VolumeType, &it.id, Some(&it.name))),
        table::<Project>(state, |it| Object::new(Kind::Project, &it.id, Some(&it.name))),
        table::<ProjectName>(state, |it| Object::new(Kind::Project, &it.id, Some(&it.name))),
        table::<User>(state, |it| Object::new(Kind::User, &it.id, Some(&it.name))),
        table::<Role>(state, |it| Object::new(Kind::Role, &it.id, Some(&it.name))),
        table::<FormerName>(state, former),
    ];
    Box::new(move || {
        let mut names = Names::default();
        tables.into_iter().flatten().for_each(|object| names.insert(object));
        names
    })
}

fn table<T: Document>(state: &State, object: fn(&T) -> Object) -> Box<dyn Iterator<Item = Object> + Send> {
    let rows: Vec<_> = state.all::<T>().cloned().collect();
    Box::new(rows.into_iter().map(move |row| object(&row)))
}

fn owned(kind: Kind, document: &impl Document, name: Option<&str>) -> Object {
    Object { project_id: document.project().map(str::to_owned), ..Object::new(kind, document.id(), name) }
}

fn volume(it: &Volume) -> Object {
    let cluster_name = it.is_placed().then(|| it.cluster_name.to_string());
    Object { cluster_name, ..owned(Kind::Volume, it, given(it.name.as_deref(), &it.metadata)) }
}

fn snapshot(it: &Snapshot) -> Object {
    let (volume_id, cluster_name) = (Some(it.volume_id.clone()), Some(it.cluster_name.to_string()));
    Object { volume_id, cluster_name, ..owned(Kind::Snapshot, it, given(it.name.as_deref(), &it.metadata)) }
}

fn former(it: &FormerName) -> Object {
    let (kind, id) = parse(&it.id).unwrap_or_default();
    let (project_id, cluster_name) = (it.project_id.clone(), it.cluster_name.as_ref().map(ToString::to_string));
    Object { presence: Presence::Deleted, project_id, cluster_name, ..Object::new(kind, id, it.name.as_deref()) }
}
