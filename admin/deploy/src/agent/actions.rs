//! Carries out the agent's tasks with the procedures of `ashlar osd`, and so with all their checks.

use super::refusal;
use super::scan::Scanner;
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use crate::osd::{adopt, create, remove};
use crate::place::Place;
use crate::setup::osd_journal::Journal;
use crate::setup::systemd;
use crate::{cluster, up};
use ashlar_admin_api::agent::DiskUsage::{Adoptable, Blank, Cache, NewFile, Occupied};
use ashlar_admin_api::agent::{Action, NewDisk};
use ashlar_health::placement;
use ashlar_health::text::name_some;
use ashlar_types::layout::OsdPlace;
use ashlar_types::{Name, OsdId};
use ashlar_wire_control::ControlClient;
use std::path::PathBuf;

/// A sentence for the administrator, and the OSDs that it is about.
type Outcome = Result<(String, Vec<OsdId>), DeployError>;

pub async fn run(control: &ControlClient, place: &Place, scanner: &mut Scanner, action: Action) -> Outcome {
    // This invalidates the ids of the disks that have changed.
    let disks = scanner.scan(control, place).await?;
    match action {
        Action::Scan => Ok(("Scanned the disks.".to_owned(), Vec::new())),
        Action::Add { disk, replaces } => add(control, place, scanner, disk, replaces).await,
        Action::Adopt { disk } => {
            let (disk, folder) = (scanner.take(&disk, &[Adoptable])?, place.host_for("adopting a disk")?);
            let caches = disks.into_iter().filter(|it| it.usage == Cache).map(|it| it.path.into()).collect();
            let options = adopt::Options { disks: vec![disk.path.into()], caches, start: has_units(folder) };
            let osds = adopt::run(control, folder, options).await?.osds;
            Ok(summary("Adopted", osds.iter().map(|(config, _)| config.osd).collect(), &disk.device, place))
        }
        Action::Retire { osd } => retire(control, place, osd).await.map(|()| (format!("Stopped {osd}."), vec![osd])),
    }
}

async fn add(
    control: &ControlClient,
    place: &Place,
    scanner: &mut Scanner,
    new: NewDisk,
    replaces: Option<OsdId>,
) -> Outcome {
    let is_local = matches!(place, Place::Folder(_));
    if new.size.is_some() != is_local {
        return Err(refusal("a new file needs a size, and an existing disk cannot have one"));
    } else if new.cache.as_ref() == Some(&new.id) {
        return Err(refusal("a disk cannot be its own cache"));
    } else if new.cache_size.is_some() && new.cache.is_none() {
        return Err(refusal("a cache size needs a cache drive"));
    }
    let disk = scanner.take(&new.id, if new.wipe { &[Occupied] } else { &[Blank, NewFile] })?;
    let cache = new.cache.map(|id| scanner.take(&id, &[Blank, Cache])).transpose()?;
    let mut options = create::Options {
        disks: vec![disk.path.into()],
        osds_per_disk: Some(1),
        cache: cache.map(|cache| PathBuf::from(cache.path)),
        auto_cache: false,
        cache_bytes: new.cache_size,
        bytes: new.size,
        preallocate: false,
        wipe: new.wipe,
        host: None,
        rack: None,
        zone: None,
        class: new.class,
        weight: OsdPlace::WEIGHT,
        start: matches!(place, Place::Host(folder) if has_units(folder)),
    };
    if let Some(old) = replaces {
        // The new OSD takes nothing until the replacement gives it the old one's copies.
        let view = cluster::view(control).await?;
        let (OsdPlace { rack, zone, .. }, class) = (placement::place(&view, old), placement::class(&view, old));
        [options.rack, options.zone, options.class] = [rack, zone, class].map(|name| Name::new(&name).ok());
        options.weight = 0;
    }
    let osds = match place {
        Place::Folder(folder) => up::grow::add_file(control, folder, &options).await?,
        _ => create::run(control, place, options).await?.osds.iter().map(|(_, config)| config.osd).collect(),
    };
    Ok(summary("Created", osds, &disk.device, place))
}

async fn retire(control: &ControlClient, place: &Place, id: OsdId) -> Result<(), DeployError> {
    let view = cluster::view(control).await?;
    if placement::copies_on(&view, id) > 0 || !placement::place(&view, id).takes_nothing() {
        return Err(refusal(format!("{id} is in use; drain or replace it first")));
    }
    let Place::Host(folder) = place else { return remove::remove(control, place, id, false, false).await.map(drop) };
    let _lock = folder.lock()?;
    if has_units(folder) {
        systemd::stop(&format!("osd-{}", id.0))?;
    }
    if !remove::wait_until_down(control, id).await? {
        return Err(refusal(format!("{id} is not run by systemd; stop its process first")));
    }
    Journal(folder).retire((view.cluster, id))
}

fn has_units(folder: &HostFolder) -> bool {
    systemd::check(folder, &["osd-1"]).is_ok()
}

fn summary(verb: &str, osds: Vec<OsdId>, device: &str, place: &Place) -> (String, Vec<OsdId>) {
    let mut text = format!("{verb} {} on {device}.", name_some(osds.iter()));
    if let Place::Host(folder) = place
        && !has_units(folder)
    {
        text.extend(
            osds.iter().map(|id| format!(" Run `{}` on the host.", folder.start_command(&format!("osd-{}", id.0)))),
        );
    }
    (text, osds)
}
