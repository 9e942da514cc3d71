//! `ashlar mirror status`, and the mirror's line in `volume show`.

use super::{advice, select};
use crate::commands::protect::mirrored;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use crate::style;
use ashlar_health::mirrors::{misses_rpo, transferred_bytes};
use ashlar_mirror::now_ms;
use ashlar_types::mirror::{Mirror, MirrorList, MirrorQuery, Point, Traffic};
use ashlar_types::{Name, format_bytes, format_duration, rounded_duration};
use serde::Serialize;
use std::fmt::{self, Write as _};

/// A running API records its contact with a peer several times in this span.
const SILENCE_MS: u64 = 30_000;

#[derive(Debug, Serialize)]
pub struct MirrorSummary {
    name: Name,
    peer: Name,
    role: &'static str,
    state: &'static str,
    rpo_seconds: u64,
    /// `None` until the first copy is complete.
    achieved_rpo_seconds: Option<u64>,
    rpo_missed: bool,
}

/// Times are seconds since 1970.
#[derive(Debug, Serialize)]
pub struct MirrorJson<'a> {
    #[serde(flatten)]
    summary: MirrorSummary,
    id: String,
    volumes: Vec<&'a Name>,
    keep: u32,
    paused: bool,
    pool: Option<&'a Name>,
    points: Vec<PointJson>,
    /// The data that the unfinished transfer has written.
    transfer_bytes: Option<u64>,
    last_transfer: Option<Traffic>,
    received: Traffic,
    peer_role: Option<&'static str>,
    peer_reached_at: Option<u64>,
    link_error: Option<&'a str>,
    local_error: Option<&'a str>,
    peer_error: Option<&'a str>,
    kept_snapshots: &'a [Name],
    next_step: Option<String>,
}

#[derive(Debug, Serialize)]
struct PointJson {
    id: String,
    snapshot: Name,
    taken_at: u64,
    on_peer: bool,
}

pub async fn run(control: &Control, name: Option<Name>) -> Result<Output, CliError> {
    let mut list = mirrored::list(control, MirrorQuery { name: name.clone(), ..MirrorQuery::default() }).await?;
    if let Some(name) = name {
        let shown = MirrorJson::new(select::named(&list, &name)?, &list);
        return Ok(Output::new(shown.describe(), shown));
    }
    list.mirrors.sort_by(|a, b| a.name.cmp(&b.name));
    let all: Vec<MirrorJson> = list.mirrors.iter().map(|mirror| MirrorJson::new(mirror, &list)).collect();
    let mut table = Table::new(&["NAME", "PEER", "ROLE", "STATE", "RPO", "ACHIEVED", "VOLUMES", "POINTS", "TRANSFER"]);
    let mut notes: Vec<String> =
        list.links.iter().filter_map(|link| Some(format!("peer {}: {}", link.peer, link.trouble.as_ref()?))).collect();
    for (shown, mirror) in all.iter().zip(&list.mirrors) {
        let MirrorSummary { name, peer, role, state, rpo_seconds, .. } = &shown.summary;
        let words = [name.as_str(), peer.as_str(), role, state].map(str::to_owned);
        let counts = [shown.volumes.len(), shown.points.len()].map(|count| count.to_string());
        let times = [format_duration(*rpo_seconds), shown.summary.achieved()];
        table.row(words.into_iter().chain(times).chain(counts).chain(shown.transfer_bytes.map(format_bytes)));
        let note = advice::trouble(mirror, None).or_else(|| shown.next_step.clone());
        notes.extend(note.map(|note| format!("mirror {name}: {note}")));
    }
    Ok(Output::new(format!("{}\n{}", table.render(), notes.join("\n")), all))
}

impl MirrorSummary {
    pub fn new(mirror: &Mirror) -> MirrorSummary {
        let now = now_ms();
        MirrorSummary {
            name: mirror.name.clone(),
            peer: mirror.peer.clone(),
            role: mirror.role.word(),
            state: mirror.state().word(),
            rpo_seconds: mirror.settings.rpo_seconds,
            achieved_rpo_seconds: mirror.lag_ms(now).map(|lag| lag.div_ceil(1000)),
            rpo_missed: misses_rpo(mirror, now),
        }
    }

    fn achieved(&self) -> String {
        let lag = self.achieved_rpo_seconds.map_or_else(|| "-".to_owned(), rounded_duration);
        if self.rpo_missed { style::bad(format!("{lag} (missed)")) } else { lag }
    }
}

impl fmt::Display for MirrorSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MirrorSummary { name, peer, role, state, rpo_seconds, .. } = self;
        write!(
            f,
            "{name} with {peer}: {role}, {state}, RPO {}, achieved {}",
            format_duration(*rpo_seconds),
            self.achieved()
        )
    }
}

impl<'a> MirrorJson<'a> {
    pub fn new(mirror: &'a Mirror, list: &'a MirrorList) -> MirrorJson<'a> {
        let (link, peer) = (list.link(&mirror.peer), mirror.peer_state());
        let (reached_at, link_error) = link.map_or((None, None), |link| (link.reached_at, link.trouble.as_deref()));
        let is_silent = link_error.is_none() && reached_at.unwrap_or(mirror.created_at) + SILENCE_MS < now_ms();
        let point = |point: &Point| PointJson {
            id: point.id.to_string(),
            snapshot: point.id.snapshot(),
            taken_at: point.taken_at / 1000,
            on_peer: peer.is_some_and(|peer| peer.points.contains(&point.id)),
        };
        MirrorJson {
            summary: MirrorSummary::new(mirror),
            id: mirror.id.to_string(),
            volumes: mirror.members.iter().map(|member| &member.name).collect(),
            keep: mirror.settings.keep,
            paused: mirror.is_paused(),
            pool: mirror.settings.pool.as_ref(),
            points: mirror.points.iter().map(point).collect(),
            transfer_bytes: transferred_bytes(mirror),
            last_transfer: mirror.last_transfer,
            received: mirror.received,
            peer_role: peer.map(|peer| peer.role.word()),
            peer_reached_at: reached_at.map(|at| at / 1000),
            link_error,
            local_error: mirror.trouble.as_deref(),
            peer_error: peer.and_then(|peer| peer.trouble.as_deref()),
            kept_snapshots: &mirror.kept,
            next_step: if is_silent { Some(advice::check_services(&mirror.peer)) } else { advice::next_step(mirror) },
        }
    }

    fn describe(&self) -> String {
        let mut text = String::new();
        let mut line = |label: &str, value: &str| {
            let _ = writeln!(text, "{label:12}{value}");
        };
        let summary = &self.summary;
        line("name", summary.name.as_str());
        line("volumes", &self.volumes.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", "));
        line("role", summary.role);
        line("state", summary.state);
        let contact =
            self.peer_reached_at.map_or_else(|| "not reached yet".to_owned(), |at| format!("reached {}", utc(at)));
        line("peer", &format!("{}, {}, {contact}", summary.peer, self.peer_role.unwrap_or("role unknown")));
        line("RPO", &format!("{}, achieved {}", format_duration(summary.rpo_seconds), summary.achieved()));
        line("keep", &self.keep.to_string());
        for PointJson { id, taken_at, on_peer, .. } in &self.points {
            line(
                "point",
                &format!("{id}, taken {}, {}", utc(*taken_at), if *on_peer { "on both sides" } else { "only here" }),
            );
        }
        if let Some(bytes) = self.transfer_bytes {
            line("transfer", &format!("{} so far", format_bytes(bytes)));
        }
        if let Some(last) = self.last_transfer {
            let [data, zeroes, link] = [last.data_bytes, last.zero_bytes, last.link_bytes].map(format_bytes);
            let seconds = last.millis as f64 / 1000.0;
            line("received", &format!("last {data} of data and {zeroes} of zeroes, as {link} in {seconds:.1} s"));
        }
        for snapshot in self.kept_snapshots {
            line("kept", &format!("snapshot {snapshot}"));
        }
        for (label, error) in
            [("link error", self.link_error), ("error", self.local_error), ("peer error", self.peer_error)]
        {
            if let Some(error) = error {
                line(label, &style::bad(error));
            }
        }
        if let Some(step) = &self.next_step {
            line("next step", step);
        }
        text
    }
}
