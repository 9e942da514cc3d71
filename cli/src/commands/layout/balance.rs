//! `ashlar balance`: what moves between OSDs, what is still to move, and how evenly they are filled.

use super::plan::{self, CopyBytes, Summary, balance_text, count, time_text};
use crate::args::BalanceCommand;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use crate::placement::{self, Moving};
use ashlar_types::control::ControlRequest;
use ashlar_types::{OsdId, PgId, format_bytes};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;

pub async fn run(control: &Control, command: BalanceCommand) -> Result<Output, CliError> {
    match command {
        BalanceCommand::Status => status(control).await,
        BalanceCommand::Pause => {
            control.ask(ControlRequest::BalancePause { paused: true }).await?;
            let text = "rebalancing is paused until `ashlar balance resume`; moves in progress will finish";
            Ok(Output::new(text, PausedJson { paused: true }))
        }
        BalanceCommand::Resume => {
            control.ask(ControlRequest::BalancePause { paused: false }).await?;
            Ok(Output::new("rebalancing resumed", PausedJson { paused: false }))
        }
    }
}

async fn status(control: &Control) -> Result<Output, CliError> {
    let (view, service) = (control.view().await?, control.status().await?);
    let plan = plan::ask(control, Vec::new()).await?;
    let moving = placement::moving(&view);
    let rate = plan::rate(control, &view).await?;
    let summary = Summary::new(&view, &plan, &[], &CopyBytes::new(&view, &service.usage));
    let is_paused = view.layout.as_ref().is_some_and(|layout| layout.is_paused);
    let mut text = String::new();
    let _ = writeln!(text, "moving   {}", describe(&moving));
    if let Some(rate) = rate {
        let _ = writeln!(text, "rate     about {}/s", format_bytes(rate));
    }
    let time = match rate {
        Some(rate) if summary.bytes > 0 => format!("; about {} at this rate", time_text(summary.bytes, rate)),
        _ => String::new(),
    };
    text.push_str(&summary.describe_splits());
    let _ = writeln!(text, "planned  {}{time}", summary.describe());
    if let Some(stuck) = summary.describe_stuck() {
        let _ = writeln!(text, "stays    {stuck}");
    }
    let _ = writeln!(text, "balance  the fullest OSD has {}", balance_text(summary.balance));
    if summary.copies > 0 {
        let _ = writeln!(text, "         {} after the planned moves", balance_text(summary.balance_then));
    }
    if is_paused {
        let _ = writeln!(text, "paused   rebalancing is paused; resume it with `ashlar balance resume`");
    }
    let json = BalanceStatusJson {
        paused: is_paused,
        moving: moving_json(&moving),
        bytes_per_second: rate,
        planned: summary.json(),
        balance: summary.balance_json(),
    };
    Ok(Output::new(text, json))
}

/// In one line, also for `status`.
pub fn describe(moving: &Moving) -> String {
    let to: Vec<String> = moving.arriving.iter().map(|(osd, copies)| format!("{copies} to {osd}")).collect();
    match (moving.pgs.len(), moving.arriving.values().sum::<usize>()) {
        (0, 0) => "nothing".to_owned(),
        (0, copies) => {
            format!("{} being created or resynchronized: {}", count(copies, "copy is", "copies are"), to.join(", "))
        }
        (pgs, 0) => {
            format!("{} waiting to move to other OSDs", count(pgs, "placement group is", "placement groups are"))
        }
        (pgs, _) => {
            let pgs = count(pgs, "placement group is", "placement groups are");
            format!("{pgs} moving to other OSDs: {}", to.join(", "))
        }
    }
}

pub fn moving_json(moving: &Moving) -> MovingJson {
    let by_osd = |copies: &BTreeMap<OsdId, usize>| -> Vec<OsdCopiesJson> {
        copies.iter().map(|(osd, copies)| OsdCopiesJson { osd: osd.0, copies: *copies }).collect()
    };
    MovingJson {
        pgs: moving.pgs.iter().map(PgId::to_string).collect(),
        arriving: by_osd(&moving.arriving),
        leaving: by_osd(&moving.leaving),
    }
}

#[derive(Serialize)]
struct PausedJson {
    paused: bool,
}

#[derive(Serialize)]
struct BalanceStatusJson {
    paused: bool,
    moving: MovingJson,
    bytes_per_second: Option<u64>,
    planned: plan::PlanJson,
    balance: plan::BalanceJson,
}

#[derive(Serialize)]
struct OsdCopiesJson {
    osd: u32,
    copies: usize,
}

#[derive(Serialize)]
pub struct MovingJson {
    pgs: Vec<String>,
    arriving: Vec<OsdCopiesJson>,
    leaving: Vec<OsdCopiesJson>,
}
