//! `ashlar what-if`: what would move if something were so, how much and how long, and what could not be used meanwhile. Changes nothing.

use super::plan::{self, CopyBytes, Summary, balance_text, count, time_text};
use crate::args::WhatIfArgs;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_health::drives::{self, Drive};
use ashlar_health::moves::least_rate;
use ashlar_health::sites::{self, ZoneLoss};
use ashlar_health::text::name_some;
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::{MovePlan, Supposition};
use ashlar_types::monitoring::MonitorStatus;
use ashlar_types::view::ClusterView;
use ashlar_types::{OsdId, PgId, format_bytes};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt::Write as _;

pub async fn run(control: &Control, args: WhatIfArgs) -> Result<Output, CliError> {
    let (mut text, mut lost) = (String::new(), BTreeSet::new());
    if !(args.lose_disk.is_empty() && args.lose_cache.is_empty()) {
        let (view, monitor) = (control.view().await?, control.call(ControlRequest::MonitorStatus).await?);
        for drive in lost_drives(&view, &monitor, &args.lose_disk, &args.lose_cache)? {
            let _ = writeln!(text, "fails    {drive}, with {}", name_some(drive.osds.iter()));
            lost.extend(drive.osds);
        }
    }
    let (zones, hosts) = (args.lost_zones(), args.lost_hosts());
    let mut suppose = args.suppositions();
    let loss = lose(control, &zones, &hosts, &mut suppose).await?;
    let (metadata_majority, zone_loss) =
        (loss.as_ref().map(|it| it.metadata_majority), loss.filter(|_| !zones.is_empty()));
    suppose.extend((!lost.is_empty()).then(|| Supposition::LoseOsds(lost.iter().copied().collect())));
    let plan = plan::ask(control, suppose.clone()).await?;
    let (view, service) = (control.view().await?, control.status().await?);
    let summary = Summary::new(&view, &plan, &suppose, &CopyBytes::new(&view, &service.usage));
    let rate = if summary.bytes > 0 { plan::rate(control, &view).await? } else { None };
    let least = least_rate(&view);
    let effects = describe(&plan, &summary, rate, least);
    text += &match &zone_loss {
        None if metadata_majority == Some(false) => format!(
            "mds      the metadata service loses its majority, so nothing fails over; once it is restored:\n{effects}"
        ),
        None => effects,
        Some(loss) if loss.metadata_majority => {
            format!("zone     {}\nmds      the metadata service keeps its majority\n{effects}", loss.summary)
        }
        // Without a majority, nothing of the plan would happen.
        Some(loss) => {
            format!("zone     {}\nwaits    for the zone's return, or for `ashlar site takeover`\n", loss.summary)
        }
    };
    let json = WhatIfJson {
        planned: summary.json(),
        bytes_per_second: rate,
        seconds: rate.map(|rate| summary.bytes / rate),
        seconds_at_least_pace: summary.osd_bytes_max / least,
        balance: summary.balance_json(),
        osds_on_lost_drives: lost,
        zone_loss,
        metadata_majority,
        unavailable: names(&plan.unavailable),
        read_only: names(&plan.read_only),
        failure_domain_unmet: names(&plan.unmet),
        moves: plan.moves.iter().map(plan::move_json).collect(),
    };
    Ok(Output::new(text, json))
}

/// Returns the effect of losing these zones and hosts, and puts them into the planner's terms, which are OSDs.
async fn lose(
    control: &Control,
    zones: &[&str],
    hosts: &[String],
    suppose: &mut Vec<Supposition>,
) -> Result<Option<ZoneLoss>, CliError> {
    if zones.is_empty() && hosts.is_empty() {
        return Ok(None);
    }
    let mut snapshot = ashlar_health::gather(control.client(), control.timeout(), &Default::default()).await?;
    let on_hosts = snapshot.monitor.daemons.iter().filter(|daemon| hosts.contains(&daemon.info.host));
    let nodes: Vec<_> = on_hosts.filter_map(|daemon| daemon.id.mds()).collect();
    snapshot.nodes.iter_mut().for_each(|node| node.heard &= !nodes.contains(&node.id));
    stop_osds_outside(&mut snapshot.view, hosts, zones);
    let view = &snapshot.view;
    let started = view.osds.values().filter(|osd| osd.boot.0 != 0).map(|osd| osd.id);
    let osds: Vec<OsdId> = started.filter(|osd| zones.contains(&view.zone_of(*osd))).collect();
    if let Some(zone) = zones.iter().find(|zone| osds.iter().all(|osd| view.zone_of(*osd) != **zone)) {
        let what = format!("no OSD is in a zone named {zone}; for a host, use --lose host={zone}");
        return Err(CliError::Precondition { what });
    }
    let has_only_metadata = |host: &str| {
        view.osds.values().all(|osd| osd.host != host) && nodes.iter().any(|id| sites::host_of(&snapshot, *id) == host)
    };
    suppose.retain(|it| !matches!(it, Supposition::LoseHost(host) if has_only_metadata(host)));
    suppose.extend((!osds.is_empty()).then_some(Supposition::LoseOsds(osds)));
    Ok(Some(sites::loss(&snapshot, zones)))
}

/// Marks the hosts' OSDs down, except in `zones`: there, [`sites::loss`] would take that as proof that an unplaced
/// metadata node has outlived the zone.
fn stop_osds_outside(view: &mut ClusterView, hosts: &[String], zones: &[&str]) {
    let outside: BTreeSet<OsdId> =
        view.osds.keys().copied().filter(|osd| !zones.contains(&view.zone_of(*osd))).collect();
    view.osds.values_mut().filter(|osd| outside.contains(&osd.id)).for_each(|osd| osd.up &= !hosts.contains(&osd.host));
}

/// The drives behind the disks of some OSDs and the caches of others.
fn lost_drives<'a>(
    view: &'a ClusterView,
    monitor: &'a MonitorStatus,
    disks: &[OsdId],
    caches: &[OsdId],
) -> Result<Vec<Drive<'a>>, CliError> {
    let mut lost = BTreeSet::new();
    for (osd, is_cache) in disks.iter().map(|osd| (osd, false)).chain(caches.iter().map(|osd| (osd, true))) {
        let refuse = |why: &str| CliError::Precondition { what: format!("{osd} {why}") };
        let info = view.osds.get(osd).ok_or_else(|| refuse("does not exist; see `ashlar osd list`"))?;
        let unknown = || refuse("has not reported its drives; it does so when it runs");
        let hardware = monitor.hardware.get(osd).ok_or_else(unknown)?;
        if is_cache && hardware.cache.is_empty() {
            return Err(refuse("has no cache; use --lose-disk for its disk"));
        }
        let ids = if is_cache { &hardware.cache } else { &hardware.disk };
        lost.extend(ids.iter().map(|id| (info.host.as_str(), id.as_str())));
    }
    Ok(drives::all(view, monitor).into_iter().filter(|drive| lost.contains(&(drive.host, drive.id))).collect())
}

fn names(pgs: &[PgId]) -> Vec<String> {
    pgs.iter().map(PgId::to_string).collect()
}

fn describe(plan: &MovePlan, summary: &Summary, rate: Option<u64>, least: u64) -> String {
    let mut text = summary.describe_splits();
    let _ = writeln!(text, "moves    {}", summary.describe());
    if let Some(rate) = rate {
        let _ = writeln!(
            text,
            "takes    about {} at the current rate of {}/s",
            time_text(summary.bytes, rate),
            format_bytes(rate)
        );
    } else if summary.bytes > 0 {
        let (time, pace) = (time_text(summary.osd_bytes_max, least), format_bytes(least));
        let _ =
            writeln!(text, "takes    about {time} at the minimum rate of {pace}/s per OSD; less if clients are idle");
    }
    if let Some(stuck) = summary.describe_stuck() {
        let _ = writeln!(text, "stays    {stuck}");
    }
    let (now, then) = (balance_text(summary.balance), balance_text(summary.balance_then));
    let _ = writeln!(text, "balance  the fullest OSD has {now} now, and {then} afterwards");
    let of = |pgs: &[PgId]| {
        format!("{} ({})", count(pgs.len(), "placement group", "placement groups"), name_some(pgs.iter().copied()))
    };
    if plan.unavailable.is_empty() && plan.read_only.is_empty() {
        text.push_str("serves   everything stays readable and writable\n");
    }
    if !plan.unavailable.is_empty() {
        let _ = writeln!(text, "lost     {}: no good copy would be left", of(&plan.unavailable));
    }
    if !plan.read_only.is_empty() {
        let _ = writeln!(text, "waits    writes to {} would block until more copies are rebuilt", of(&plan.read_only));
    }
    if !plan.unmet.is_empty() {
        let _ = writeln!(text, "shares   {} would have several copies in one failure domain", of(&plan.unmet));
    }
    text
}

#[derive(Serialize)]
struct WhatIfJson {
    planned: plan::PlanJson,
    bytes_per_second: Option<u64>,
    seconds: Option<u64>,
    seconds_at_least_pace: u64,
    balance: plan::BalanceJson,
    osds_on_lost_drives: BTreeSet<OsdId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone_loss: Option<ZoneLoss>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata_majority: Option<bool>,
    unavailable: Vec<String>,
    read_only: Vec<String>,
    failure_domain_unmet: Vec<String>,
    moves: Vec<plan::MoveJson>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::tests::{PG, view};
    use ashlar_types::hardware::Hardware;
    use ashlar_types::layout::FailureDomain;

    #[test]
    fn a_lost_host_does_not_make_its_lost_zone_look_down_already() {
        let mut view = view(&["a", "b"], 1, FailureDomain::Osd);
        let zone = view.zone_of(OsdId(1)).to_owned();
        for (lost, up) in [(zone.as_str(), [true, true]), ("other", [false, true])] {
            stop_osds_outside(&mut view, &["a".into()], &[lost]);
            assert_eq!(Vec::from_iter(view.osds.values().map(|osd| osd.up)), up);
        }
    }

    #[test]
    fn a_lost_drive_takes_the_osds_of_its_host_that_use_it() {
        let view = view(&["a", "a", "b", "a"], 1, FailureDomain::Osd);
        let hybrid = Hardware::new(None, ["hdd".into()], ["ssd".into()]);
        let all = [hybrid.clone(), Hardware::new(None, ["ssd".into()], None), hybrid];
        let monitor = MonitorStatus { hardware: (1..).map(OsdId).zip(all).collect(), ..MonitorStatus::default() };
        let osds = |disks: &[OsdId], caches: &[OsdId]| {
            let drives = lost_drives(&view, &monitor, disks, caches).map_err(|error| error.to_string());
            drives.map(|drives| Vec::from_iter(drives.into_iter().flat_map(|drive| drive.osds).map(|osd| osd.0)))
        };
        assert_eq!(osds(&[OsdId(1)], &[]), Ok(vec![1]));
        assert_eq!(osds(&[], &[OsdId(1)]), Ok(vec![1, 2]));
        for (osd, why) in [(2, "has no cache"), (4, "has not reported"), (9, "does not exist")] {
            assert!(osds(&[], &[OsdId(osd)]).expect_err(why).contains(why));
        }
    }

    #[test]
    fn the_time_is_told_while_nothing_moves() {
        let view = view(&["a"], 1, FailureDomain::Osd);
        let (service, plan) = (plan::tests::service(&[0]), MovePlan::default());
        let mut summary = Summary::new(&view, &plan, &[], &CopyBytes::new(&view, &service.usage));
        (summary.bytes, summary.osd_bytes_max) = (160 << 20, 80 << 20);
        let told = describe(&plan, &summary, None, 8 << 20);
        assert!(told.contains("takes    about 10 s"), "{told}");
    }

    #[test]
    fn what_could_not_be_used_is_said() {
        let view = view(&["a"], 1, FailureDomain::Osd);
        let service = plan::tests::service(&[0]);
        let told = |plan: &MovePlan| {
            let summary = Summary::new(&view, plan, &[], &CopyBytes::new(&view, &service.usage));
            describe(plan, &summary, Some(1 << 20), 8 << 20)
        };
        assert!(told(&MovePlan::default()).contains("everything stays readable and writable"));
        let lost = told(&MovePlan { unavailable: vec![PG], ..MovePlan::default() });
        assert!(lost.contains("lost     1 placement group (pg.1.0)") && !lost.contains("everything"), "{lost}");
        let waits = told(&MovePlan { read_only: vec![PG], ..MovePlan::default() });
        assert!(waits.contains("writes to 1 placement group"), "{waits}");
    }
}
