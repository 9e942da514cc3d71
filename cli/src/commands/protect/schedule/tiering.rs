//! The output that only tiering schedules have.

use ashlar_schedule_core::tiering::{Placement, Survey, Verdict};
use ashlar_schedule_types::Tiering;
use ashlar_types::{Name, format_bytes, rounded_duration};
use serde::Serialize;

pub fn settings(tiering: &Tiering) -> [(&'static str, String); 3] {
    let Tiering { fast, cheap, idle_seconds, moves_max, rate } = tiering;
    let rate = rate.map(|rate| format!(", each at up to {}/s", format_bytes(rate))).unwrap_or_default();
    [
        ("fast pool", fast.name.to_string()),
        ("cheap pool", format!("{}, after {} without I/O", cheap.name, rounded_duration(*idle_seconds))),
        ("moves", format!("{moves_max} at once{rate}")),
    ]
}

#[derive(Serialize)]
pub struct TieringJson<'a> {
    fast_pool: &'a Name,
    cheap_pool: &'a Name,
    idle_seconds: u64,
    max_moves: u32,
    rate: Option<u64>,
}

pub fn json(tiering: &Tiering) -> TieringJson<'_> {
    let Tiering { fast, cheap, idle_seconds, moves_max, rate } = tiering;
    TieringJson {
        fast_pool: &fast.name,
        cheap_pool: &cheap.name,
        idle_seconds: *idle_seconds,
        max_moves: *moves_max,
        rate: *rate,
    }
}

#[derive(Serialize)]
pub struct PlacementJson {
    volume: Name,
    pool: Name,
    /// A lower bound. Null while a gateway of the volume does not report.
    idle_seconds: Option<u64>,
    /// `stays`, `busy`, `to_cheap`, `to_fast`, `unknown` or `blocked`.
    plan: &'static str,
    reason: Option<String>,
}

/// The volumes that stay come last, because the text lists only the first few.
pub fn placements(survey: &Survey) -> Vec<PlacementJson> {
    let mut all: Vec<&Placement> = survey.volumes.iter().collect();
    all.sort_by_key(|placement| placement.verdict == Verdict::Stays);
    let describe = |Placement { volume, idle_seconds, verdict }: &Placement| {
        let (plan, reason) = match verdict {
            Verdict::Stays => ("stays", None),
            Verdict::Busy => ("busy", Some("it is migrating, or has another job".to_owned())),
            Verdict::ToCheap => ("to_cheap", Some("it is due to move to the cheap pool".to_owned())),
            Verdict::ToFast => ("to_fast", Some("it is due to move to the fast pool".to_owned())),
            Verdict::Silent(gateway) => ("unknown", Some(format!("gateway {gateway} does not report"))),
            Verdict::Blocked(reason) => ("blocked", Some(reason.clone())),
        };
        PlacementJson {
            volume: volume.name.clone(),
            pool: volume.pool_name.clone(),
            idle_seconds: *idle_seconds,
            plan,
            reason,
        }
    };
    all.into_iter().map(describe).collect()
}

impl PlacementJson {
    pub fn line(&self) -> String {
        let idle = self
            .idle_seconds
            .map(|seconds| format!(", idle for at least {}", rounded_duration(seconds)))
            .unwrap_or_default();
        let reason = self.reason.as_ref().map(|reason| format!("; {reason}")).unwrap_or_default();
        format!("{} in pool {}{idle}{reason}", self.volume, self.pool)
    }
}
