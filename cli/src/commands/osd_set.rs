//! What an operator says of an OSD: that it is to hold nothing, how much it takes, where it stands, and that it is gone.

use super::move_job::announce;
use super::osd::load;
use super::plan::{CopyBytes, count};
use crate::args::OsdPlaceArgs;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use crate::placement;
use ashlar_deploy::disk::{guard, owner};
use ashlar_deploy::down::{self, STOP_SECONDS};
use ashlar_deploy::layout::{Layout, Service};
use ashlar_deploy::place::Place;
use ashlar_deploy::process;
use ashlar_ops::drain;
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::OsdChange;
use ashlar_types::{Name, OsdId, PgId, format_bytes};
use serde::Serialize;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const FOLDER_PATIENCE: Duration = Duration::from_secs(90);
/// One that was killed is taken for dead after 1.5 s.
const DOWN_PATIENCE: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(50);

pub async fn out(control: &Control, id: OsdId) -> Result<Output, CliError> {
    set(control, id, OsdChange::Out(true)).await?;
    let (view, service) = (control.view().await?, control.status().await?);
    let copies = placement::copies_on(&view, id);
    let bytes = copies as u64 * CopyBytes::new(&view, &service.usage).of_osd(id);
    // The OSD is out already, also for a caller that may not ask for a plan.
    let stuck = if copies > 0 { drain::check(control, &[id]).await.map_or(0, |check| check.stuck) } else { 0 };
    let text = match copies {
        0 => format!("{id} is out and empty"),
        _ if stuck > 0 => format!(
            "{id} is out, but no other OSD can take {stuck} of its {}; add OSDs, or undo this with `ashlar osd in {}`",
            count(copies, "replica", "replicas"),
            id.0
        ),
        _ => format!(
            "{id} is out: moving {} (about {}) to other OSDs; undo this with `ashlar osd in {}`",
            count(copies, "replica", "replicas"),
            format_bytes(bytes),
            id.0
        ),
    };
    let output = Output::new(text, MarkedOutJson { osd: id.0, out: "asked", copies, bytes });
    announce(control, |goal| goal.osd() == Some(id), output).await
}

pub async fn take_in(control: &Control, id: OsdId) -> Result<Output, CliError> {
    set(control, id, OsdChange::Out(false)).await?;
    let output = Output::new(format!("{id} is in, and receives data again"), MarkedInJson { osd: id.0, out: None });
    announce(control, |goal| goal.osd() == Some(id), output).await
}

pub async fn resync(control: &Control, id: OsdId, pg: Option<PgId>) -> Result<Output, CliError> {
    control.ask(ControlRequest::OsdResync { osd: id, pg }).await?;
    let what = pg.map_or("all its replicas".to_owned(), |pg| format!("its replica of {pg}"));
    let text = format!("{id} is rebuilding {what} from the other OSDs; `ashlar status` shows the progress");
    Ok(Output::new(text, RebuildJson { osd: id.0, pg: pg.map(|pg| pg.to_string()) }))
}

pub async fn reweight(control: &Control, id: OsdId, weight: u32) -> Result<Output, CliError> {
    set(control, id, OsdChange::Weight(weight)).await?;
    let text = format!("{id} now has a weight of {weight} %; data moves in the background");
    let output = Output::new(text, WeightJson { osd: id.0, weight });
    announce(control, |goal| goal.osd() == Some(id), output).await
}

pub async fn place(control: &Control, args: OsdPlaceArgs) -> Result<Output, CliError> {
    if let Some(class) = args.class {
        set_class(control, args.id, class).await?;
    }
    let view = control.view().await?;
    let (before, class) = (placement::place(&view, args.id), placement::class(&view, args.id));
    let rack = args.rack.map_or(before.rack, String::from);
    let zone = args.zone.map_or(before.zone, String::from);
    set(control, args.id, OsdChange::Place { rack: rack.clone(), zone: zone.clone() }).await?;
    let part = |what: &str, name: &str| if name.is_empty() { format!("no {what}") } else { format!("{what} {name}") };
    let text =
        format!("{} is in {}, {}, with {}", args.id, part("rack", &rack), part("zone", &zone), part("class", &class));
    Ok(Output::new(text, LocationJson { osd: args.id.0, rack, zone, class }))
}

pub async fn set(control: &Control, osd: OsdId, change: OsdChange) -> Result<(), CliError> {
    control.ask(ControlRequest::OsdSet { osd, change }).await.map(drop)
}

async fn set_class(control: &Control, osd: OsdId, class: Name) -> Result<(), CliError> {
    let class = Some(class).filter(|class| class.as_str() != "none");
    control.ask(ControlRequest::OsdSetClass { osd, class }).await.map(drop)
}

/// What is known of a new OSD before it starts. If it can't be said, the OSD is none.
pub async fn describe_new(
    control: &Control,
    id: OsdId,
    rack: Option<Name>,
    zone: Option<Name>,
    class: Option<Name>,
    weight: u32,
) -> Result<(), CliError> {
    if let Some(class) = class {
        set_class(control, id, class).await?;
    }
    let (rack, zone) = (rack.map_or_else(String::new, String::from), zone.map_or_else(String::new, String::from));
    set(control, id, OsdChange::Place { rack, zone }).await?;
    set(control, id, OsdChange::Weight(weight)).await
}

pub async fn remove(
    control: &Control,
    place: &Place,
    id: OsdId,
    force: bool,
    accept_data_loss: bool,
) -> Result<Output, CliError> {
    let view = control.view().await?;
    let copies = placement::copies_on(&view, id);
    if copies > 0 && view.osds.get(&id).is_some_and(|osd| osd.up) {
        let copies = count(copies, "replica", "replicas");
        let what = format!("{id} has {copies}; move them first with `ashlar osd drain {} --wait`", id.0);
        return Err(CliError::Precondition { what });
    }
    let request = match force {
        true => ControlRequest::OsdAbandon { osd: id, accept_data_loss },
        false => ControlRequest::OsdRemove { osd: id },
    };
    let give_up = async || {
        control.ask(request.clone()).await?;
        // Where it has to wait for another OSD that is down, only its outdated copies were given up. Asked again, the service says so.
        if accept_data_loss && placement::copies_on(&control.view().await?, id) > 0 {
            control.ask(request.clone()).await?;
        }
        Ok::<(), CliError>(())
    };
    let Some(layout) = folder_of(place, id)? else {
        give_up().await?;
        let text = format!("{id} was removed from the cluster; its disk can be reused");
        return Ok(Output::new(text, RemovedJson { osd: id.0, removed: true, disk: None }));
    };
    let lock = process::lock_folder(&layout.lock_file(), layout.root(), FOLDER_PATIENCE)?;
    // The file is deleted with the OSD's directory, and may have been swapped with another OSD's.
    let file = layout.osd_disk(id);
    if let Some((cluster, other)) = owner(&file).filter(|found| *found != (view.cluster, id)) {
        let what = format!("{other} of cluster {cluster}, and would be deleted with {id}; move it away first");
        return Err(guard::refusal(&file, &what).into());
    }
    if copies > 0 {
        // It is down already, and a refusal must leave it able to start.
        give_up().await?;
        stop(control, &layout, id).await?;
    } else {
        stop(control, &layout, id).await?;
        give_up().await?;
    }
    let disk = forget(&layout, id)?;
    drop(lock);
    let kept = match &disk {
        Some(disk) => format!("; {} can be reused", disk.display()),
        None => ", and its disk file was deleted".to_owned(),
    };
    Ok(Output::new(
        format!("{id} was removed from the cluster{kept}"),
        RemovedJson { osd: id.0, removed: true, disk: Some(disk) },
    ))
}

/// The folder of this machine that the OSD is of, if that is how the cluster is named.
fn folder_of(place: &Place, id: OsdId) -> Result<Option<Layout>, CliError> {
    let Place::Folder(_) = place else { return Ok(None) };
    let (layout, cluster) = Place::local(Some(place.clone()), "osd remove")?;
    Ok(cluster.osd_service(id).is_ok().then_some(layout))
}

/// Ends its daemon, so that nobody starts it again, and waits until the metadata service knows.
async fn stop(control: &Control, layout: &Layout, id: OsdId) -> Result<(), CliError> {
    let path = layout.stopped_file(Service::Osd(id));
    std::fs::write(&path, "by `ashlar osd remove`\n").map_err(|source| CliError::File {
        action: "write",
        path,
        source,
    })?;
    down::stop(layout, &[Service::Osd(id)], Duration::from_secs(STOP_SECONDS))?;
    let begin = Instant::now();
    while control.view().await?.osds.get(&id).is_some_and(|osd| osd.up) && begin.elapsed() < DOWN_PATIENCE {
        tokio::time::sleep(LOOK).await;
    }
    Ok(())
}

/// Takes it out of the folder. The disk, if it is not the folder's own.
fn forget(layout: &Layout, id: OsdId) -> Result<Option<PathBuf>, CliError> {
    let mut cluster = load(layout)?;
    let disk = cluster.osd.iter().find(|osd| osd.id == id).map(|osd| osd.disk.clone());
    cluster.osd.retain(|osd| osd.id != id);
    cluster.save(layout)?;
    // Nobody looks at either any more.
    for path in [layout.folder(Service::Osd(id)), layout.stopped_file(Service::Osd(id))] {
        let removed = if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) };
        if let Err(error) = removed {
            note(&format!("cannot delete {}: {error}", path.display()));
        }
    }
    Ok(disk.filter(|disk| *disk != layout.osd_disk(id)))
}

#[derive(Serialize)]
struct MarkedOutJson {
    osd: u32,
    out: &'static str,
    copies: usize,
    bytes: u64,
}

#[derive(Serialize)]
struct MarkedInJson {
    osd: u32,
    out: Option<&'static str>,
}

#[derive(Serialize)]
struct RebuildJson {
    osd: u32,
    pg: Option<String>,
}

#[derive(Serialize)]
struct WeightJson {
    osd: u32,
    weight: u32,
}

#[derive(Serialize)]
struct LocationJson {
    osd: u32,
    rack: String,
    zone: String,
    class: String,
}

#[derive(Serialize)]
struct RemovedJson {
    osd: u32,
    removed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    disk: Option<Option<PathBuf>>,
}
