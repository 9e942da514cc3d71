//! `ashlar client list`: the attachments, as the metadata service has them, with their clients, as the gateways said last.

use crate::commands::volume::attachment_json;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, note};
use ashlar_display::text::printable;
use ashlar_gateway::report::{Client, Report, SLOW_MS, SlowRequest, Traffic, Who};
use ashlar_types::control::{AttachmentInfo, ControlRequest};
use ashlar_types::iscsi::{IscsiTarget, TARGETS};
use ashlar_types::nvme::record_name;
use ashlar_types::{Name, StableId, format_bytes};
use ashlar_wire_control::records;
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const HEAD: [&str; 14] = [
    "VOLUME",
    "GATEWAY",
    "PROTOCOL",
    "CLIENT",
    "TLS",
    "R IOPS",
    "READ",
    "R P50/P99",
    "W IOPS",
    "WRITE",
    "W P50/P99",
    "IN FLIGHT",
    "SLOW",
    "ERRORS",
];

/// A client, and the gateway that tells of it.
type Seen<'a> = (&'a str, &'a Client);
/// A gateway, and what it calls a disk.
type Place<'a> = (&'a str, String);

pub async fn run(control: &Control, name: Option<Name>) -> Result<Output, CliError> {
    let mut attachments = match name {
        Some(name) => control.volume(name).await?.attachments,
        None => control.call(ControlRequest::AttachmentList { gateway: None }).await?,
    };
    attachments.sort_by(|a, b| (&a.name, &a.gateway).cmp(&(&b.name, &b.gateway)));
    let targets = records::all::<IscsiTarget>(control.client(), TARGETS).await?;
    let targets: BTreeMap<StableId, IscsiTarget> =
        targets.into_iter().map(|kept| (kept.value.volume, kept.value)).collect();
    let places: Vec<_> = attachments.iter().map(|attachment| places(attachment, &targets)).collect();
    let mut reports = BTreeMap::new();
    for gateway in places.iter().flatten().map(|(gateway, _)| *gateway).collect::<BTreeSet<_>>() {
        reports.extend(report_of(control, gateway).await?.map(|report| (gateway, report)));
    }
    let mut by_place: BTreeMap<Place, Vec<Seen>> = BTreeMap::new();
    for (gateway, report) in &reports {
        for client in &report.clients {
            by_place.entry((gateway, client.who.export.clone())).or_default().push((gateway, client));
        }
    }
    let (mut table, mut slow, mut values) = (Table::new(&HEAD), Vec::new(), Vec::new());
    for (attachment, places) in attachments.iter().zip(&places) {
        let disk = attachment.name.to_string();
        let mut seen: Vec<Seen> = places.iter().filter_map(|place| by_place.get(place)).flatten().copied().collect();
        seen.sort_by_key(|(gateway, client)| (*gateway, &client.who.protocol, &client.who.peer));
        let is_complete =
            places.iter().all(|(gateway, _)| reports.get(gateway).is_some_and(|report| report.left_out == 0));
        if seen.is_empty() {
            let who = if is_complete { "none" } else { "unknown" };
            let cells = [disk.as_str(), &attachment.gateway, "-", who].into_iter().chain(["-"; HEAD.len() - 4]);
            table.row(cells.map(str::to_owned));
        }
        seen.iter().for_each(|seen| table.row(row(&disk, *seen)));
        slow.extend(
            seen.iter().flat_map(|(_, client)| client.slow.iter().map(|request| slow_row(&disk, client, request))),
        );
        let value = AttachmentJson {
            attachment: attachment_json(attachment),
            clients: seen.into_iter().map(client_json).collect(),
            clients_complete: is_complete,
        };
        values.push(value);
    }
    let mut text = table.render();
    if !slow.is_empty() {
        let mut table = Table::new(&["VOLUME", "CLIENT", "REQUEST", "TOOK", "ENDED", "WAITED FOR"]);
        slow.into_iter().for_each(|row| table.row(row));
        text = format!("{}\n\nRequests that took {SLOW_MS} ms or longer:\n{}", text.trim_end(), table.render());
    }
    Ok(Output::new(text, values))
}

/// The clients of an attachment that its gateways have reported within the last second or so. A failure hides them.
pub async fn clients_of(control: &Control, attachment: &AttachmentInfo, target: Option<IscsiTarget>) -> Vec<Who> {
    let (targets, mut clients) = (target.into_iter().map(|target| (target.volume, target)).collect(), Vec::new());
    for (gateway, export) in places(attachment, &targets) {
        let bytes: Vec<u8> =
            control.call(ControlRequest::ClientsOf { gateway: gateway.to_owned() }).await.unwrap_or_default();
        let reported = serde_json::from_slice::<Report>(&bytes).into_iter().flat_map(|report| report.clients);
        clients.extend(reported.map(|client| client.who).filter(|who| who.export == export));
    }
    clients
}

/// Where an attachment has clients. A host is logged in at all gateways of a target, of which one has the attachment.
fn places<'a>(attachment: &'a AttachmentInfo, targets: &'a BTreeMap<StableId, IscsiTarget>) -> Vec<Place<'a>> {
    let mut places = vec![(attachment.gateway.as_str(), attachment.name.to_string())];
    if let Some(target) = targets.get(&attachment.stable_id())
        && attachment.name.snapshot.is_none()
        && target.is_at(&attachment.gateway)
    {
        places.extend(target.gateways.iter().map(|gateway| (gateway.as_str(), record_name(&target.name))));
    }
    places
}

async fn report_of(control: &Control, gateway: &str) -> Result<Option<Report>, CliError> {
    let bytes: Vec<u8> = control.call(ControlRequest::ClientsOf { gateway: gateway.to_owned() }).await?;
    match serde_json::from_slice::<Report>(&bytes) {
        Ok(report) if report.left_out == 0 => return Ok(Some(report)),
        Ok(report) => {
            note(&format!("gateway {gateway:?} has {} more clients; only the busiest are shown", report.left_out));
            return Ok(Some(report));
        }
        Err(_) if bytes.is_empty() => {
            note(&format!("gateway {gateway:?} has not reported its clients: it is down or is starting"));
        }
        Err(error) => note(&format!("cannot parse the client report of gateway {gateway:?}: {error}")),
    }
    Ok(None)
}

fn client_json((gateway, client): Seen) -> ClientJson {
    ClientJson { client: client.clone(), gateway: gateway.to_owned() }
}

fn row(disk: &str, (gateway, client): Seen) -> Vec<String> {
    let who = &client.who;
    let tls = if who.tls { "yes" } else { "no" };
    let names = [disk, gateway, &who.protocol, &who.peer, tls].map(printable);
    let counts = [client.in_flight as u64, client.slow_requests, client.errors].map(|count| count.to_string());
    names.into_iter().chain(traffic(&client.read)).chain(traffic(&client.write)).chain(counts).collect()
}

fn traffic(traffic: &Traffic) -> [String; 3] {
    let ms = |us: u64| us as f64 / 1000.0;
    let latency = traffic.latency_us.map_or("-".to_owned(), |us| format!("{:.2}/{:.2} ms", ms(us.p50), ms(us.p99)));
    [format!("{:.0}", traffic.iops.ceil()), format!("{}/s", format_bytes(traffic.bytes_per_second)), latency]
}

fn slow_row(disk: &str, client: &Client, request: &SlowRequest) -> [String; 6] {
    let waited: Vec<String> =
        request.waited.iter().map(|waited| format!("{} ({} ms)", waited.what, waited.ms)).collect();
    [
        disk.to_owned(),
        client.who.peer.clone(),
        format!("{} {} at {}", request.op, format_bytes(request.bytes), request.offset),
        format!("{} ms", request.took_ms),
        request.ended_seconds_ago.map_or("not yet".to_owned(), |seconds| format!("{seconds} s ago")),
        // Nothing was asked while it was under way: the gateway itself didn't run.
        if waited.is_empty() { "the gateway".to_owned() } else { waited.join(", ") },
    ]
    .map(|cell| printable(&cell))
}

#[derive(Serialize)]
struct AttachmentJson {
    #[serde(flatten)]
    attachment: Value,
    clients: Vec<ClientJson>,
    clients_complete: bool,
}

#[derive(Serialize)]
struct ClientJson {
    #[serde(flatten)]
    client: Client,
    gateway: String,
}
