//! Of an OSD: what it has, what it would have by its size, and what comes and goes.

use crate::commands::layout::plan::{self, CopyBytes, rounded};
use crate::commands::osd::{or_dash, out_reason, out_word};
use crate::commands::pool::space;
use crate::control::{Control, ServiceStatus};
use crate::error::CliError;
use crate::output::Output;
use crate::placement;
use ashlar_types::layout::{OsdPlace, PgMove};
use ashlar_types::view::{ClusterView, OsdInfo};
use ashlar_types::{OsdId, format_bytes};
use serde::Serialize;
use std::fmt::Write as _;

struct Facts<'a> {
    info: &'a OsdInfo,
    place: OsdPlace,
    service: &'a ServiceStatus,
    copies: usize,
    leads: usize,
    /// How many copies it would have if all had as many as their sizes call for.
    share: f64,
    copy_bytes: u64,
    arriving: usize,
    leaving: usize,
    planned: Vec<PgMove>,
}

pub async fn explain(control: &Control, id: OsdId) -> Result<Output, CliError> {
    let (view, service) = (control.view().await?, control.status().await?);
    let Some(info) = view.osds.get(&id) else {
        return Err(CliError::NotFound { what: format!("{id} does not exist; see `ashlar osd list`") });
    };
    let plan = plan::ask(control, Vec::new()).await?;
    let moving = placement::moving(&view);
    let facts = Facts {
        info,
        place: placement::place(&view, id),
        service: &service,
        copies: placement::copies_on(&view, id),
        leads: view.pgs.values().filter(|config| config.primary == Some(id)).count(),
        share: share(&view, id),
        copy_bytes: CopyBytes::new(&view, &service.usage).of_osd(id),
        arriving: moving.arriving.get(&id).copied().unwrap_or(0),
        leaving: moving.leaving.get(&id).copied().unwrap_or(0),
        planned: plan.moves.into_iter().filter(|next| next.from == Some(id) || next.to == Some(id)).collect(),
    };
    Ok(Output::new(describe(&facts), to_json(&facts)))
}

fn share(view: &ClusterView, osd: OsdId) -> f64 {
    placement::shares(view, &placement::candidates(view), &Default::default()).remove(&osd).unwrap_or(0.0)
}

fn describe(facts: &Facts<'_>) -> String {
    let Facts { info, place, copies, leads, share, arriving, leaving, .. } = facts;
    let part = |what: &str, name: &str| if name.is_empty() { String::new() } else { format!(", {what} {name}") };
    let (state, stands) = (if info.up { "up" } else { "down" }, part("rack", &place.rack) + &part("zone", &place.zone));
    let mut text = format!("{} is {state}, on host {}{stands}\n", info.id, or_dash(&info.host));
    let _ = match place.out {
        Some(out) => writeln!(text, "takes   no copies: {}", out_reason(out)),
        None => writeln!(text, "takes   {} % of its capacity-based share", place.weight),
    };
    let each = format_bytes(facts.copy_bytes);
    let _ =
        writeln!(text, "copies  {copies} of about {each} each, primary for {leads}; its target share is {share:.1}");
    if let Some(usage) = facts.service.usage.get(&info.id) {
        let age = if info.up { "" } else { " when it was last seen" };
        let _ = writeln!(text, "space   {} of {} used{age}", format_bytes(usage.used), format_bytes(usage.total));
    }
    let _ = writeln!(text, "moving  {arriving} copies incoming, {leaving} outgoing");
    let come = facts.planned.iter().filter(|next| next.to == Some(info.id)).count();
    let _ = writeln!(text, "next    {come} incoming copies planned, {} outgoing", facts.planned.len() - come);
    text
}

fn to_json(facts: &Facts<'_>) -> OsdJson {
    OsdJson {
        osd: facts.info.id.0,
        up: facts.info.up,
        host: facts.info.host.clone(),
        rack: facts.place.rack.clone(),
        zone: facts.place.zone.clone(),
        weight: facts.place.weight,
        out: facts.place.out.map(out_word),
        copies: facts.copies,
        copies_by_size: rounded(facts.share),
        leads: facts.leads,
        space: facts.service.usage.get(&facts.info.id).map(space::osd_json),
        moving: MovingJson { arriving: facts.arriving, leaving: facts.leaving },
        planned: facts.planned.iter().map(plan::move_json).collect(),
    }
}

#[derive(Serialize)]
struct OsdJson {
    osd: u32,
    up: bool,
    host: String,
    rack: String,
    zone: String,
    weight: u32,
    out: Option<&'static str>,
    copies: usize,
    copies_by_size: f64,
    leads: usize,
    space: Option<space::OsdSpaceJson>,
    moving: MovingJson,
    planned: Vec<plan::MoveJson>,
}

#[derive(Serialize)]
struct MovingJson {
    arriving: usize,
    leaving: usize,
}
