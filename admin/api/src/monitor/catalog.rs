//! All volumes, snapshots, backups and bin entries, joined from the cluster's lists and the volume API's records.

use super::index::{Index, Indexed};
use crate::error::{Error, Result};
use crate::tenant::{self, Project};
use ashlar_display::names::Names;
use ashlar_types::control::{BinInfo, ControlRequest, SnapshotInfo, VolumeInfo};
use ashlar_types::lock::LockedSnapshot;
use ashlar_types::source::Importing;
use ashlar_types::{Name, Revision, StableId, VolumeId};
use ashlar_volume_api::core::backup::Backup;
use ashlar_volume_api::core::names::given;
use ashlar_volume_api::core::report::Binned;
use ashlar_volume_api::core::{Caller, State, Volume};
use ashlar_volume_api::service::Service;
use ashlar_wire_control::ControlClient;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

pub struct Catalog {
    /// The revision of the API's records before the lists were fetched. Every change to the metadata raises it.
    revision: Revision,
    pub volumes: Index<Entry>,
    pub bin: Index<Owned<BinInfo>>,
    pub backups: Index<Owned<Arc<Backup>>>,
    pub names: Arc<Names>,
    /// Also of volumes in the bin.
    pub imports: Vec<Importing>,
    by_id: HashMap<String, usize>,
    by_number: HashMap<VolumeId, usize>,
    clones: HashMap<VolumeId, Vec<usize>>,
}

/// A volume. It lacks `record` if it has no project, and `info` if the volume API failed to create it.
pub struct Entry {
    pub id: String,
    pub project: Option<Project>,
    pub info: Option<VolumeInfo>,
    pub record: Option<Arc<Volume>>,
    pub snapshots: Vec<SnapshotInfo>,
    pub locks: Vec<LockedSnapshot>,
}

pub struct Owned<T> {
    pub project: Option<Project>,
    pub value: T,
}

/// The part of a catalog that is copied while the volume API's state is locked.
struct Records {
    volumes: Vec<Owned<Arc<Volume>>>,
    backups: Vec<Owned<Arc<Backup>>>,
    bin: Vec<Owned<BinInfo>>,
    names: Box<dyn FnOnce() -> Names + Send>,
}

impl Catalog {
    /// Returns `previous` if the metadata has not changed since.
    pub async fn fetch(
        control: &ControlClient,
        service: &Service,
        previous: Option<Arc<Catalog>>,
    ) -> Result<Arc<Catalog>> {
        let revision = service.read(State::revision).await.map_err(|_| Error::metadata_unavailable())?;
        if let Some(previous) = previous.filter(|previous| previous.revision == revision) {
            return Ok(previous);
        }
        let volumes = control.call(ControlRequest::VolumeList).await?;
        let snapshots = control.call(ControlRequest::SnapshotList { volume: None }).await?;
        let bin = control.call(ControlRequest::BinList).await?;
        let (locks, imports) =
            (ashlar_ops::locks::list(control, None).await?, ashlar_ops::imports::list(control).await?);
        let records =
            service.read(|state| Records::copy(state, bin)).await.map_err(|_| Error::metadata_unavailable())?;
        let build = move || Arc::new(Catalog::new(revision, volumes, snapshots, locks, imports, records));
        tokio::task::spawn_blocking(build).await.map_err(|_| Error::metadata_unavailable())
    }

    fn new(
        revision: Revision,
        volumes: Vec<VolumeInfo>,
        snapshots: Vec<SnapshotInfo>,
        mut locks: Vec<LockedSnapshot>,
        imports: Vec<Importing>,
        records: Records,
    ) -> Catalog {
        let Records { volumes: owned, mut backups, mut bin, names } = records;
        let mut entries = join(with_present_parents(volumes), owned);
        entries.sort_by_cached_key(|entry| (entry.name().to_lowercase(), entry.id.clone()));
        let (mut by_id, mut by_number) = (HashMap::new(), HashMap::new());
        let mut clones = HashMap::<VolumeId, Vec<usize>>::new();
        for (position, entry) in entries.iter().enumerate() {
            by_id.insert(entry.id.clone(), position);
            let Some(info) = &entry.info else { continue };
            by_number.extend([(info.id, position), (info.stable_id().first_backing(), position)]);
            if let Some(parent) = entry.parent() {
                clones.entry(parent).or_default().push(position);
            }
        }
        for snapshot in snapshots {
            if let Some(position) = by_number.get(&snapshot.volume) {
                entries[*position].snapshots.push(snapshot);
            }
        }
        entries.iter_mut().for_each(|entry| entry.snapshots.sort_by_key(|snapshot| snapshot.id));
        locks.sort_by_key(|locked| locked.id);
        for locked in locks {
            if let Some(position) = by_number.get(&locked.volume.first_backing()) {
                entries[*position].locks.push(locked);
            }
        }
        backups.sort_by_key(|backup| Reverse(backup.value.created_at));
        bin.sort_by_key(|entry| Reverse((entry.value.deleted_at, entry.value.id)));
        let (volumes, bin, backups) = (Index::new(entries), Index::new(bin), Index::new(backups));
        Catalog { revision, volumes, bin, backups, names: Arc::new(names()), imports, by_id, by_number, clones }
    }

    /// Another project's volume is reported as missing, so that its name stays private.
    pub fn find(&self, caller: &Caller, id: &str) -> Result<&Entry> {
        let entry = self.by_id.get(id).map(|position| &self.volumes.items[*position]);
        entry.filter(|entry| entry.is_visible_to(caller)).ok_or_else(|| Error::not_found("volume", id))
    }

    /// Finds a volume by its current or its first id.
    pub fn by_number(&self, volume: VolumeId) -> Option<&Entry> {
        self.by_number.get(&volume).map(|position| &self.volumes.items[*position])
    }

    pub fn by_stable_id(&self, volume: StableId) -> Option<&Entry> {
        self.by_number(volume.first_backing())
    }

    pub fn import_of(&self, volume: &VolumeInfo) -> Option<&Importing> {
        self.imports.iter().find(|import| import.volume == volume.stable_id())
    }

    pub fn clones_of(&self, volume: VolumeId) -> impl ExactSizeIterator<Item = &Entry> {
        let positions = self.clones.get(&volume).map(Vec::as_slice).unwrap_or_default();
        positions.iter().map(|position| &self.volumes.items[*position])
    }
}

impl Records {
    fn copy(state: &State, bin: Vec<BinInfo>) -> Records {
        let project = |id: &str| Some(Project::new(state, id));
        let volumes = state.all::<Volume>().map(|it| Owned { project: project(&it.project_id), value: it.clone() });
        let backups = state.all::<Backup>().map(|it| Owned { project: project(&it.project_id), value: it.clone() });
        let owner = |entry: &BinInfo| project(&entry.volume.as_ref()?.owner.as_ref()?.project);
        let bin = bin.into_iter().map(|mut value| {
            if let Some(owner) = value.volume.as_mut().and_then(|volume| volume.owner.as_mut())
                && let Some(record) = state.get::<Binned<Volume>>(&owner.id)
            {
                owner.name = given(record.0.name.as_deref(), &record.0.metadata).map(str::to_owned);
            }
            Owned { project: owner(&value), value }
        });
        Records {
            volumes: volumes.collect(),
            backups: backups.collect(),
            bin: bin.collect(),
            names: super::names::prepare(state),
        }
    }
}

/// Pairs records with volumes by owner. The name is the only link to a volume of 0.1.0 that has not got its owner yet.
fn join(volumes: Vec<VolumeInfo>, records: Vec<Owned<Arc<Volume>>>) -> Vec<Entry> {
    let (mut owned, mut unowned) = (HashMap::<String, _>::new(), HashMap::<Name, _>::new());
    for info in volumes {
        match &info.owner {
            Some(owner) => owned.insert(owner.id.clone(), info),
            None => unowned.insert(info.name.clone(), info),
        };
    }
    let mut entries = Vec::new();
    for Owned { project, value: record } in records {
        let by_name = || if record.is_placed() { unowned.remove(&record.cluster_name) } else { None };
        let info = owned.remove(&record.id).or_else(by_name);
        let id = tenant::volume_id(&record).into_owned();
        entries.push(Entry { id, project, info, record: Some(record), snapshots: Vec::new(), locks: Vec::new() });
    }
    for info in unowned.into_values().chain(owned.into_values()) {
        let id = info.name.to_string();
        entries.push(Entry {
            id,
            project: None,
            info: Some(info),
            record: None,
            snapshots: Vec::new(),
            locks: Vec::new(),
        });
    }
    entries
}

/// The clones of a parent that has moved name its former id, under which no list has it.
fn with_present_parents(mut volumes: Vec<VolumeInfo>) -> Vec<VolumeInfo> {
    let moved = volumes.iter().filter(|volume| volume.has_moved());
    let moved: HashMap<_, _> = moved.map(|volume| (volume.name.clone(), volume.id)).collect();
    for origin in volumes.iter_mut().flat_map(|volume| &mut volume.origin).filter(|origin| !origin.deleted) {
        origin.base.volume = moved.get(&origin.volume_name).copied().unwrap_or(origin.base.volume);
    }
    volumes
}

impl Entry {
    pub fn name(&self) -> &str {
        tenant::display_name(self.record.as_ref().and_then(|it| given(it.name.as_deref(), &it.metadata)), &self.id)
    }

    pub fn size(&self) -> u64 {
        let requested = || self.record.as_ref().map_or(0, |record| tenant::bytes(record.size));
        self.info.as_ref().map_or_else(requested, |info| info.size)
    }

    /// Returns the volume that this is a clone of. The origin of a migrating volume is its own former self.
    pub fn parent(&self) -> Option<VolumeId> {
        let info = self.info.as_ref().filter(|info| !info.has_moved())?;
        Some(info.origin.as_ref()?.base.volume)
    }
}

impl Owned<BinInfo> {
    pub fn name(&self) -> &str {
        let chosen = self.value.volume.as_ref().and_then(|volume| volume.owner.as_ref()?.name.as_deref());
        tenant::display_name(chosen, self.value.name.as_str())
    }
}

impl Indexed for Entry {
    fn project(&self) -> Option<&str> {
        Some(&self.project.as_ref()?.id)
    }

    fn keywords(&self) -> Vec<&str> {
        let in_api = self.record.as_ref().and_then(|it| it.name.as_deref()).filter(|name| *name != self.name());
        [self.name(), &self.id].into_iter().chain(in_api).collect()
    }

    fn private_keywords(&self) -> String {
        let labels = self.info.iter().flat_map(|info| &info.properties.labels);
        let project = self.project.iter().map(Project::keywords);
        labels.map(|(key, value)| format!("{key}={value}\n")).chain(project).collect()
    }

    fn pool(&self) -> Option<&str> {
        Some(self.info.as_ref()?.pool_name.as_str())
    }
}

impl Indexed for Owned<BinInfo> {
    fn project(&self) -> Option<&str> {
        Some(&self.project.as_ref()?.id)
    }

    fn keywords(&self) -> Vec<&str> {
        vec![self.name(), self.value.name.as_str()]
    }

    fn private_keywords(&self) -> String {
        self.project.iter().map(Project::keywords).collect()
    }
}

impl Indexed for Owned<Arc<Backup>> {
    fn project(&self) -> Option<&str> {
        Some(&self.value.project_id)
    }

    fn keywords(&self) -> Vec<&str> {
        let Backup { id, volume_id, name, volume_name, .. } = &*self.value;
        [id, volume_id].into_iter().chain(name).chain(volume_name).map(String::as_str).collect()
    }

    fn private_keywords(&self) -> String {
        self.project.iter().map(Project::keywords).collect()
    }
}
