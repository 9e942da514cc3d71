//! Making volumes.

use super::encryption::give_key;
use super::source::{Origin, name_of_copy};
use super::{Beginning, Boot, Source, Status, Volume, check_metadata, check_text, keyring};
use crate::core::image::{Asker, Image};
use crate::core::scheduler::{self, Hints, Pool, Wish};
use crate::core::state::Document;
use crate::core::task::Work;
use crate::core::{Caller, Draft, Fault, Time, group, quota, replication, secret, volume_type};
use ashlar_types::Name;
use ashlar_types::control::{ControlRequest, Provision};
use std::collections::BTreeMap;
use uuid::Uuid;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateVolume {
    pub name: Option<String>,
    pub description: Option<String>,
    /// GiB. `None`: as large as its source.
    pub size: Option<u64>,
    /// `None`: it is empty.
    pub source: Option<Source>,
    /// What it is to hold. Then there is no source.
    pub image: Option<Image>,
    /// Whether the image comes from the image cache or from an image volume.
    pub uses_cache: bool,
    /// What it gets by other means, where it has neither: of a backup.
    pub beginning: Beginning,
    pub metadata: BTreeMap<String, String>,
    pub availability_zone: Option<String>,
    /// By id or name; `None`: the project's default.
    pub volume_type: Option<String>,
    /// Encrypts it in the cluster even if its type does not.
    pub encrypt: bool,
    pub group_id: Option<String>,
    pub hints: Hints,
    /// For messages about what comes of it.
    pub request_id: String,
}

/// A volume that is empty, or shares with its source what neither of them has written since. It exists when the change has taken effect, but for
/// one that has its space reserved, is larger than its source, or copies a volume or an image; clients are told `creating` all the same, as they expect.
/// Where it fits into none of the pools it is accepted, and an `error`.
pub fn create(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: Uuid,
    request: &CreateVolume,
    pools: &[Pool],
) -> Result<Volume, Fault> {
    [&request.name, &request.description].into_iter().flatten().try_for_each(|text| check_text(text))?;
    check_metadata(&request.metadata)?;
    crate::core::names::remember_project(draft, caller);
    let state = draft.state();
    let origin = request.source.as_ref().map(|source| Origin::find(state, caller, source)).transpose()?;
    let size = match origin {
        Some(origin) => origin.size_of_new(request.size)?,
        None => request.size.unwrap_or(0),
    };
    let bytes = super::bytes(size)?;
    request.image.as_ref().map_or(Ok(()), |image| image.check(size))?;
    let source_type = origin.and_then(|origin| origin.volume_type());
    let asked_type = request.volume_type.as_deref().filter(|asked| !asked.is_empty());
    let asked_type = asked_type.or_else(|| request.image.as_ref()?.volume_type());
    let volume_type = volume_type::of_new_volume(state, caller, asked_type, source_type)?;
    volume_type::check_volume_size(volume_type, size)?;
    if origin.is_some() {
        let source_type = source_type.and_then(|id| state.get::<volume_type::VolumeType>(id));
        volume_type::check_sector_size(source_type.map(|of| &**of), volume_type)?;
    }
    let is_restored = request.beginning != Beginning::Nothing;
    let is_4kn = volume_type::is_4kn(volume_type) && !is_restored;
    let encrypts = request.encrypt || volume_type::encrypts(volume_type) || origin.is_some_and(|it| it.volume.encrypts);
    // The cached images have 512-byte sectors, and are plain.
    let request = &CreateVolume { uses_cache: request.uses_cache && !is_4kn && !encrypts, ..request.clone() };
    replication::check_type(state, volume_type, None)?;
    quota::check_volume_size(state, &caller.project_id, size)?;
    request.group_id.as_deref().map_or(Ok(()), |id| group::admit(state, caller, id, volume_type))?;
    // A volume is in the zone of its group or its source, where nothing speaks against that.
    let group = request.group_id.as_deref().and_then(|id| state.get::<group::Group>(id));
    // A group in the default zone spans the cluster, so its volumes may go to the pools of any zone.
    let of_group = group.map(|group| group.availability_zone.as_str()).filter(|zone| *zone != scheduler::ZONE);
    let inherited = of_group.or(origin.map(|origin| origin.volume.availability_zone.as_str()));
    let inherited = inherited.filter(|zone| scheduler::zone(pools, volume_type, Some(zone)).is_ok());
    let zone = request.availability_zone.as_deref().or(inherited);
    let zone_unplaced = scheduler::zone(pools, volume_type, zone)?;
    let provision = volume_type::provision(volume_type);
    let wish = Wish { volume_type, size: bytes, hints: &request.hints, zone };
    // What it shares with its source is read there: best beside it.
    let beside = origin.and_then(|origin| pools.iter().find(|pool| pool.name.as_str() == origin.volume.pool));
    let beside = beside.filter(|pool| scheduler::fits(state, pools, pool, &wish));
    let source_type = source_type.and_then(|id| state.get::<volume_type::VolumeType>(id)).map(|of| &**of);
    let beside =
        beside.filter(|pool| !scheduler::is_too_unsafe_for(pools, pool.name.as_str(), source_type, volume_type));
    let pool = beside.or_else(|| scheduler::choose(state, pools, &wish));
    let is_whole = match origin {
        None => request.image.is_none() && !is_4kn,
        Some(origin) => origin.snapshot.is_some() && origin.size() == size,
    };
    let status = match pool {
        None => Status::Error,
        Some(_) if provision == Provision::Thin && is_whole => Status::Available,
        Some(_) => Status::Creating,
    };
    let image_key = request.image.as_ref().and_then(Image::encryption_key);
    image_key.map_or(Ok(()), |key| secret::visible(state, caller, key, draft.now(), false).map(|_| ()))?;
    let beginning = match (origin, &request.image) {
        (Some(origin), _) => Beginning::of(keyring::key_of(state, origin.volume, origin.snapshot).as_deref()),
        (None, Some(_)) => Beginning::of(image_key),
        (None, None) => request.beginning.clone(),
    };
    let boot = origin.map(|origin| Boot::of(origin.volume, origin.snapshot)).unwrap_or_default();
    let mut volume = Volume {
        id: id.to_string(),
        project_id: caller.project_id.clone(),
        user_id: caller.user_id.clone(),
        name: request.name.clone(),
        description: request.description.clone(),
        size,
        status,
        cluster_name: Name::new(&format!("volume-{id}")).expect("a UUID is letters, digits and '-'"),
        pool: pool.map_or(String::new(), |pool| pool.name.to_string()),
        availability_zone: pool.and_then(|pool| pool.zone_for(volume_type, zone)).map_or(zone_unplaced, str::to_owned),
        volume_type_id: Some(volume_type.id.clone()),
        metadata: request.metadata.clone(),
        is_bootable: boot.is_bootable,
        is_read_only: None,
        image_metadata: boot.image_metadata,
        migration_status: None,
        former_type_id: None,
        is_multiattach: volume_type.is_multiattach(),
        snapshot_id: origin.and_then(|origin| Some(origin.snapshot?.id.clone())),
        source_volume_id: origin.filter(|origin| origin.snapshot.is_none()).map(|origin| origin.volume.id.clone()),
        encryption_key_id: None,
        encrypts,
        group_id: request.group_id.clone(),
        replication_id: None,
        peer_keys: None,
        created_at: draft.now(),
        updated_at: None,
    };
    quota::admit(draft, &volume.project_id, &volume.uses())?;
    volume.encryption_key_id = give_key(draft, &volume, volume_type, &beginning)?;
    if let Some(image) = request.image.as_ref().filter(|_| request.uses_cache && pool.is_some()) {
        draft.begin(id, download(&volume, image, request));
    } else if let Some(pool) = pool {
        // Zeroing counts as use, so it must wait until a task has set the sector size.
        let provision = if is_restored || is_4kn { volume_type::provision_at_first(volume_type) } else { provision };
        let (command, work) = begin(&volume, bytes, pool, provision, origin, draft.now(), &request.request_id);
        draft.command(command);
        if volume.status == Status::Creating {
            draft.begin(id, request.image.as_ref().map_or(work, |image| download(&volume, image, request)));
        }
    }
    draft.put(&volume);
    Ok(volume)
}

fn download(volume: &Volume, image: &Image, request: &CreateVolume) -> Work {
    let (user, project) = (volume.user_id.clone(), volume.project_id.clone());
    let asker = Asker { user, project, request: request.request_id.clone() };
    let (volume, image) = (volume.id.clone(), image.id.clone());
    match request.uses_cache {
        true => Work::ImageClone { volume, image, asker },
        false => Work::ImageDownload { volume, image, asker, is_new: true },
    }
}

/// The first command to the cluster, and what is still to be done then.
fn begin(
    volume: &Volume,
    bytes: u64,
    pool: &Pool,
    provision: Provision,
    origin: Option<Origin<'_>>,
    now: Time,
    request: &str,
) -> (ControlRequest, Work) {
    let (id, name, pool) = (volume.id.clone(), volume.cluster_name.clone(), Some(pool.name.clone()));
    match origin {
        None => (
            ControlRequest::VolumeCreate { name, size: bytes, pool, provision, wipe_freed: false }
                .encrypted_if(volume.encrypts),
            Work::VolumeSettle { volume: id, request: request.to_owned() },
        ),
        Some(Origin { volume: source, snapshot: Some(snapshot) }) => {
            let clone = ControlRequest::VolumeClone { source: snapshot.disk_name(source), names: vec![name], pool };
            (clone.encrypted_if(volume.encrypts), Work::VolumeFit { volume: id })
        }
        Some(Origin { volume: source, snapshot: None }) => {
            let snapshot = ControlRequest::SnapshotCreate {
                volume: source.cluster_name.clone(),
                name: name_of_copy(&id),
                taken_at: now.unix(),
                thin: false,
            };
            (snapshot, Work::VolumeCopy { volume: id, source: source.id.clone() })
        }
    }
}
