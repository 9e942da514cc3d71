//! `ashlar site status|prefer|place`.

use crate::commands::monitoring::health;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, note};
use ashlar_deploy::place::Place;
use ashlar_health::sites::{self, SiteReport, WitnessHealth, milliseconds};
use ashlar_health::text::name_some;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::MonitorStatus;
use ashlar_types::sites::SiteChange;
use ashlar_types::view::ClusterView;
use ashlar_types::{Name, format_bytes};
use serde::Serialize;

pub async fn change(control: &Control, change: SiteChange) -> Result<(), CliError> {
    control.ask(ControlRequest::SiteChange(Box::new(change))).await.map(drop)
}

pub async fn status(control: &Control, place: &Place) -> Result<Output, CliError> {
    let report = sites::report(&health::snapshot(control, place).await?).unwrap_or_default();
    let mut table = Table::new(&["SITE", "STATE", "PREFERRED", "OSDS", "VOTERS", "CAPACITY", "HOSTS"]);
    for site in &report.sites {
        table.row([
            site.name.clone(),
            site.state.word().to_owned(),
            if site.preferred { "yes" } else { "no" }.to_owned(),
            format!("{} of {} up", site.osds_up, site.osds),
            format!("{} of {} up", site.voters_up, site.voters),
            format_bytes(site.capacity),
            name_some(site.hosts.iter()),
        ]);
    }
    let mut lines = vec![match report.sites.is_empty() {
        true => "no pool is stretched; `ashlar pool stretch NAME` stretches one over two sites".to_owned(),
        false => format!("{}\n", table.render().trim_end()),
    }];
    lines.push(format!("witness  {}", describe_witnesses(&report)));
    for (micros, path) in
        [(report.round_trip_micros, "between the sites"), (report.witness_round_trip_micros, "to the witness")]
    {
        lines.extend(micros.map(|micros| format!("link     {} for a round trip {path}", milliseconds(micros))));
    }
    for pool in &report.pools {
        let (copies, state) = (pool.copies_per_site, pool.state.word());
        lines.push(format!("pool     {}: {copies}+{copies}, {state}, primaries prefer {}", pool.name, pool.primaries));
    }
    lines.extend(report.sites.iter().map(|site| format!("without  {}: {}", site.name, site.if_lost.summary)));
    Ok(Output::new(lines.join("\n"), report))
}

fn describe_witnesses(report: &SiteReport) -> String {
    let describe = |witness: &WitnessHealth| {
        let state = match (witness.up, witness.votes) {
            (true, true) => "up",
            (true, false) => "up, but does not vote yet",
            (false, _) => "down",
        };
        let place = if witness.host.is_empty() { &witness.address } else { &witness.host };
        format!("{} on {place} is {state}", witness.node)
    };
    if report.witnesses.is_empty() { "none".to_owned() } else { name_some(report.witnesses.iter().map(describe)) }
}

/// The lines of `ashlar status`.
pub fn summary(report: &SiteReport) -> String {
    let sites = report.sites.iter().map(|site| {
        let preferred = if site.preferred { " (preferred)" } else { "" };
        format!("site     {}{preferred} is {}; without it, {}\n", site.name, site.state.word(), site.if_lost.summary)
    });
    sites.chain([format!("witness  {}\n", describe_witnesses(report))]).collect()
}

pub async fn prefer(control: &Control, zone: Name) -> Result<Output, CliError> {
    change(control, SiteChange::Prefer { zone: zone.to_string() }).await?;
    let text = format!("site {zone} is preferred; that takes effect in a few seconds, when it has the metadata leader");
    Ok(Output::new(text, PreferredJson { preferred: zone }))
}

pub async fn place(control: &Control, host: Name, zone: Option<Name>) -> Result<Output, CliError> {
    if let Some(zone) = &zone {
        let (view, monitor) =
            (control.view().await?, control.call::<MonitorStatus>(ControlRequest::MonitorStatus).await?);
        let daemons: Vec<_> = monitor.daemons.iter().filter(|daemon| daemon.info.host == host.as_str()).collect();
        if daemons.is_empty() {
            let what = format!("no daemon has reported from a host named {host}; see `ashlar host list`");
            return Err(CliError::Precondition { what });
        }
        let is_witness = daemons.iter().filter_map(|daemon| daemon.id.mds()).any(|id| sites::is_witness(&view, id));
        if is_witness && sites::names(&view).any(|site| site == zone.as_str()) {
            let what = format!("{host} is a witness, and would fail with site {zone}; move it to a third location");
            return Err(CliError::Precondition { what });
        }
        if !is_witness {
            warn_unless_site(&view, zone.as_str());
        }
    }
    let name = zone.as_ref().map(Name::to_string).unwrap_or_default();
    let text =
        if zone.is_some() { format!("{host} is in zone {name}") } else { format!("{host} has no zone of its own") };
    change(control, SiteChange::PlaceHost { host: host.to_string(), zone: name }).await?;
    Ok(Output::new(text, PlacedJson { host, zone }))
}

pub fn warn_unless_site(view: &ClusterView, zone: &str) {
    let sites = Vec::from_iter(sites::names(view));
    if !sites.is_empty() && !sites.contains(&zone) {
        note(&format!("warning: this zone is not a site; the sites are {}", sites.join(" and ")));
    }
}

#[derive(Serialize)]
struct PreferredJson {
    preferred: Name,
}

#[derive(Serialize)]
struct PlacedJson {
    host: Name,
    zone: Option<Name>,
}
