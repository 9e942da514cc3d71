//! `ashlar volume delete --secure`, `bin purge --secure` and `ashlar wipe`: nothing is left of what a volume held, and the record that says so.

use crate::args::WipeCommand;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, to_value};
use crate::transfer::Progress;
use ashlar_types::control::{ControlReply, ControlRequest, OsdUsage};
use ashlar_types::wipe::{WipeInfo, WipePart, WipeState};
use ashlar_types::{Name, OsdId, WipeId, format_bytes};
use ashlar_wire_control::FromReply;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(200);

pub async fn run(control: &Control, command: WipeCommand) -> Result<Output, CliError> {
    match command {
        WipeCommand::List => {
            let wipes = list(control).await?;
            let mut table = Table::new(&["WIPE", "VOLUME", "SIZE", "POOL", "ASKED", "STATE", "OSDS"]);
            for wipe in &wipes {
                let osds = format!("{} of {}{}", told(wipe).count(), wipe.parts.len(), obstacles(wipe));
                let names = [wipe.id.to_string(), wipe.volume_name.to_string(), format_bytes(wipe.size)];
                let rest = [wipe.pool_name.to_string(), utc(wipe.asked_at), state_word(wipe.state).to_owned(), osds];
                table.row(names.into_iter().chain(rest));
            }
            Ok(Output::new(table.render(), wipes.iter().map(wipe_json).collect::<Vec<_>>()))
        }
        WipeCommand::Show { wipe } => {
            let found = find(control, wipe).await?;
            let usage = control.status().await?.usage;
            Ok(Output::new(describe(&found, &usage), wipe_json(&found)))
        }
        WipeCommand::Forget { wipe, give_up } => match control.ask(ControlRequest::WipeForget { wipe, give_up }).await?
        {
            ControlReply::Wipes(left) => {
                let names = |info: &WipeInfo| given_up(info).map(|part| part.osd.to_string()).collect::<Vec<_>>();
                let names: Vec<String> = left.iter().flat_map(names).collect();
                let text = format!(
                    "{wipe} is no longer waiting; its record lists these OSDs as not wiped: {}",
                    names.join(", ")
                );
                Ok(Output::new(text, left.iter().map(wipe_json).collect::<Vec<_>>()))
            }
            _ => Ok(Output::new(format!("{wipe} forgotten"), ForgottenJson { id: wipe.0, forgotten: true })),
        },
    }
}

pub async fn list(control: &Control) -> Result<Vec<WipeInfo>, CliError> {
    control.call(ControlRequest::WipeList).await
}

async fn find(control: &Control, id: WipeId) -> Result<WipeInfo, CliError> {
    let found = list(control).await?.into_iter().find(|wipe| wipe.id == id);
    found.ok_or(CliError::NoWipe { wipe: id })
}

/// Deletes what each request names, and waits until it is wiped everywhere, if that is wanted.
pub async fn delete(control: &Control, requests: Vec<ControlRequest>, no_wait: bool) -> Result<Output, CliError> {
    let mut begun = Vec::new();
    for request in requests {
        match control.ask(request).await? {
            // It is in the bin, and its time isn't over.
            ControlReply::Bin(purged) if purged.is_empty() => {}
            reply => begun.extend(Vec::<WipeInfo>::from_reply(reply)?),
        }
    }
    let ended = if no_wait { begun } else { attend(control, begun).await? };
    let mut lines: Vec<String> = ended.iter().map(summary).collect();
    if lines.is_empty() {
        lines.push("nothing to purge".to_owned());
    }
    let values: Vec<_> = ended.iter().map(wipe_json).collect();
    let value = if let [one] = &values[..] { to_value(one) } else { to_value(values) };
    let failures: Vec<String> =
        ended.iter().filter_map(ashlar_health::unverified_wipe).map(|problem| problem.what).collect();
    let failure = (!failures.is_empty()).then(|| failures.join("; "));
    Ok(Output::new(lines.join("\n"), value).failed(failure))
}

/// Until each is done, or waits for its clones, which may be for ever.
pub async fn attend(control: &Control, begun: Vec<WipeInfo>) -> Result<Vec<WipeInfo>, CliError> {
    let ids: BTreeSet<WipeId> = begun.iter().map(|wipe| wipe.id).collect();
    let mut known = begun;
    let mut progress = Progress::new("wiping free space".to_owned(), 0);
    let mut said = None;
    while known.iter().any(|wipe| matches!(wipe.state, WipeState::Deleting | WipeState::Wiping)) {
        tokio::time::sleep(PAUSE).await;
        let now: Vec<WipeInfo> = list(control).await?.into_iter().filter(|wipe| ids.contains(&wipe.id)).collect();
        if let Some(gone) = ids.iter().find(|id| !now.iter().any(|wipe| wipe.id == **id)) {
            return Err(CliError::NoWipe { wipe: *gone });
        }
        known = now;
        let left: u64 = control.status().await?.usage.values().map(|usage| usage.wipe_left).sum();
        progress.set_remaining(left);
        progress.explain_wait(
            "waiting for the OSDs to wipe data. They continue if you interrupt this command; see `ashlar wipe list`.",
        );
        let waits: BTreeSet<OsdId> =
            known.iter().flat_map(awaited).filter(|part| !part.up).map(|part| part.osd).collect();
        if !waits.is_empty() && said.as_ref() != Some(&waits) {
            let names: Vec<String> = waits.iter().map(ToString::to_string).collect();
            progress.note(&format!(
                "waiting for {} (down); an OSD is wiped when it returns, even if you interrupt this command",
                names.join(", ")
            ));
            said = Some(waits);
        }
    }
    Ok(known)
}

fn awaited(wipe: &WipeInfo) -> impl Iterator<Item = &WipePart> {
    wipe.parts.iter().filter(|part| part.report.is_none() && !part.given_up)
}

fn told(wipe: &WipeInfo) -> impl Iterator<Item = &WipePart> {
    wipe.parts.iter().filter(|part| part.report.is_some())
}

fn given_up(wipe: &WipeInfo) -> impl Iterator<Item = &WipePart> {
    wipe.parts.iter().filter(|part| part.given_up)
}

/// What follows the count of finished OSDs in the list. The state alone would hide a wipe that cannot end or is incomplete.
fn obstacles(wipe: &WipeInfo) -> String {
    let is_unverified = |part: &&WipePart| part.report.is_some_and(|report| report.unverified > 0);
    let down = awaited(wipe).filter(|part| !part.up).map(|part| format!("; {} is down", part.osd));
    let abandoned = given_up(wipe).map(|part| format!("; {} was abandoned", part.osd));
    let unverified = told(wipe).filter(is_unverified).map(|part| format!("; {} is not verified", part.osd));
    down.chain(abandoned).chain(unverified).collect()
}

fn state_word(state: WipeState) -> &'static str {
    match state {
        WipeState::Kept => "kept for its clones",
        WipeState::Deleting => "deleting",
        WipeState::Wiping => "wiping",
        WipeState::Done => "done",
    }
}

/// In one line.
pub fn summary(wipe: &WipeInfo) -> String {
    let WipeInfo { id, volume_name: name, .. } = wipe;
    let reports = || wipe.parts.iter().filter_map(|part| part.report);
    match wipe.state {
        WipeState::Kept => format!(
            "volume {name} is deleted; it still has clones ({}) and will be wiped when the last one is gone ({id})",
            wipe.clones
        ),
        WipeState::Deleting => format!("volume {name} is being deleted and will then be wiped ({id})"),
        WipeState::Wiping => {
            format!("volume {name} is being wiped: {} of {} OSDs are done ({id})", told(wipe).count(), wipe.parts.len())
        }
        WipeState::Done => {
            let overwritten: u64 = reports().map(|report| report.overwritten).sum();
            let count = told(wipe).count();
            let osds = if count == 1 { "1 OSD".to_owned() } else { format!("{count} OSDs") };
            format!(
                "volume {name} is wiped: {osds} overwrote and read back {} of free space ({id})",
                format_bytes(overwritten)
            )
        }
    }
}

fn describe(wipe: &WipeInfo, usage: &BTreeMap<OsdId, OsdUsage>) -> String {
    let mut text = format!("wipe      {}\nvolume    {} ({})\n", wipe.id, wipe.volume_name, wipe.volume);
    let _ = writeln!(text, "size      {}", format_bytes(wipe.size));
    let _ = writeln!(text, "pool      {}", wipe.pool_name);
    let _ = writeln!(text, "asked     {}", utc(wipe.asked_at));
    let _ = writeln!(text, "state     {}", state_word(wipe.state));
    if wipe.clones > 0 {
        let _ = writeln!(text, "clones    {}: shared data is kept until the last clone is gone", wipe.clones);
    }
    for part in &wipe.parts {
        let _ = writeln!(text, "{:9} {}", part.osd.to_string(), describe_part(part, usage.get(&part.osd)));
    }
    text
}

fn describe_part(part: &WipePart, usage: Option<&OsdUsage>) -> String {
    let Some(report) = part.report else {
        return match (part.given_up, part.up) {
            (true, _) => "abandoned: the volume's data may remain on this OSD".to_owned(),
            (false, false) => "down: the wipe starts when the OSD returns".to_owned(),
            (false, true) => match usage.map_or(0, |usage| usage.wipe_left) {
                0 => "not started".to_owned(),
                left => format!("wiping, {} left", format_bytes(left)),
            },
        };
    };
    let (overwritten, zero) = (format_bytes(report.overwritten), format_bytes(report.found_zero));
    let mut text = format!("done {}: {overwritten} overwritten and read back, {zero} were zero", utc(report.ended_at));
    if report.unverified > 0 {
        let _ = write!(text, "; {} overwritten but not verified", format_bytes(report.unverified));
    }
    if report.damaged_pages > 0 {
        let _ = write!(text, "; {} damaged index pages", report.damaged_pages);
    }
    text
}

pub fn wipe_json(wipe: &WipeInfo) -> WipeJson {
    let part = |part: &WipePart| WipePartJson {
        osd: part.osd.0,
        up: part.up,
        given_up: part.given_up,
        ended_at: part.report.map(|report| report.ended_at),
        overwritten: part.report.map(|report| report.overwritten),
        found_zero: part.report.map(|report| report.found_zero),
        unverified: part.report.map(|report| report.unverified),
        damaged_pages: part.report.map(|report| report.damaged_pages),
    };
    WipeJson {
        id: wipe.id.0,
        volume: wipe.volume_name.clone(),
        volume_id: wipe.volume.0,
        pool: wipe.pool_name.clone(),
        size: wipe.size,
        asked_at: wipe.asked_at,
        state: state_word(wipe.state),
        clones: wipe.clones,
        osds: wipe.parts.iter().map(part).collect(),
    }
}

#[derive(Serialize)]
struct ForgottenJson {
    id: u64,
    forgotten: bool,
}

#[derive(Serialize)]
struct WipePartJson {
    osd: u32,
    up: bool,
    given_up: bool,
    ended_at: Option<u64>,
    overwritten: Option<u64>,
    found_zero: Option<u64>,
    unverified: Option<u64>,
    damaged_pages: Option<u64>,
}

#[derive(Serialize)]
pub struct WipeJson {
    id: u64,
    volume: Name,
    volume_id: u64,
    pool: Name,
    size: u64,
    asked_at: u64,
    state: &'static str,
    clones: u64,
    osds: Vec<WipePartJson>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::wipe::WipeReport;
    use ashlar_types::{Name, VolumeId};

    fn part(osd: u32, up: bool, unverified: Option<u64>) -> WipePart {
        let report = |unverified| WipeReport {
            ended_at: 1_800_000_000,
            overwritten: 1 << 30,
            found_zero: 0,
            unverified,
            damaged_pages: 0,
        };
        WipePart { osd: OsdId(osd), up, report: unverified.map(report), given_up: false }
    }

    fn wipe(state: WipeState, parts: Vec<WipePart>) -> WipeInfo {
        let name = |text: &str| Name::new(text).expect("a good name");
        WipeInfo {
            id: WipeId(3),
            volume: VolumeId(4),
            volume_name: name("v"),
            pool_name: name("p"),
            size: 1 << 30,
            asked_at: 1_800_000_000,
            state,
            clones: 0,
            parts,
        }
    }

    #[test]
    fn the_summary_counts_the_osds_that_are_done() {
        let info = wipe(WipeState::Wiping, vec![part(1, true, Some(0)), part(2, true, None), part(3, false, None)]);
        assert_eq!(summary(&info), "volume v is being wiped: 1 of 3 OSDs are done (wipe.3)");
    }

    #[test]
    fn the_list_names_the_osds_that_are_not_wiped() {
        let abandoned = WipePart { given_up: true, ..part(4, false, None) };
        let parts = vec![part(1, false, Some(0)), part(2, true, Some(4096)), part(3, false, None), abandoned];
        let expected = "; osd.3 is down; osd.4 was abandoned; osd.2 is not verified";
        assert_eq!(obstacles(&wipe(WipeState::Wiping, parts)), expected);
    }

    #[test]
    fn what_could_not_be_read_back_is_said() {
        let info = wipe(WipeState::Done, vec![part(1, true, Some(0)), part(2, true, Some(8192))]);
        assert!(
            describe(&info, &BTreeMap::new()).contains("8KiB overwritten but not verified"),
            "{}",
            describe(&info, &BTreeMap::new())
        );
    }
}
