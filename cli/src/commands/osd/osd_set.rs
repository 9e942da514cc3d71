//! What an operator says of an OSD: that it is to hold nothing, how much it takes, where it stands, and that it is gone.

use crate::args::OsdPlaceArgs;
use crate::commands::layout::move_job::announce;
use crate::commands::layout::plan::{CopyBytes, count};
use crate::commands::layout::site;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use crate::placement;
use ashlar_deploy::osd::remove::{self, Disk};
use ashlar_deploy::place::Place;
use ashlar_ops::drain;
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::OsdChange;
use ashlar_types::{Name, OsdId, PgId, format_bytes};
use serde::Serialize;
use std::path::PathBuf;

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
    site::warn_unless_site(&view, &zone);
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

pub async fn remove(
    control: &Control,
    place: &Place,
    id: OsdId,
    force: bool,
    accept_data_loss: bool,
) -> Result<Output, CliError> {
    let (ending, disk) = match remove::remove(control, place, id, force, accept_data_loss).await? {
        Disk::Unknown => ("; its disk can be reused".to_owned(), None),
        Disk::Deleted => (", and its disk file was deleted".to_owned(), Some(None)),
        Disk::Kept(path) => (format!("; {} can be reused", path.display()), Some(Some(path))),
    };
    Ok(Output::new(
        format!("{id} was removed from the cluster{ending}"),
        RemovedJson { osd: id.0, removed: true, disk },
    ))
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
