//! What is to move, by the code that decides it: asked of the metadata service, counted, and weighed by what OSDs tell of their space.

use crate::control::{Control, ServiceStatus};
use crate::error::CliError;
use crate::placement::{self, Candidate};
pub use ashlar_health::moves::CopyBytes;
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::{MovePlan, MoveReason, OsdChange, OsdPlace, Out, PgMove, Supposition};
use ashlar_types::view::ClusterView;
use ashlar_types::{OsdId, format_bytes, rounded_duration};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// OSDs tell of their space each second while it changes.
const RATE_SECONDS: u64 = 3;

pub async fn ask(control: &Control, suppose: Vec<Supposition>) -> Result<MovePlan, CliError> {
    control.call(ControlRequest::MovePlan { suppose }).await
}

fn reason_word(reason: MoveReason) -> &'static str {
    match reason {
        MoveReason::Copies => "copies",
        MoveReason::Out => "out",
        MoveReason::Domain => "domain",
        MoveReason::Balance => "balance",
    }
}

/// As in "3 copies are to move ...".
pub fn reason_text(reason: MoveReason) -> &'static str {
    match reason {
        MoveReason::Copies => "to match the replica count",
        MoveReason::Out => "to drain OSDs",
        MoveReason::Domain => "to satisfy the failure domain",
        MoveReason::Balance => "to balance the OSDs",
    }
}

pub fn move_json(next: &PgMove) -> MoveJson {
    let osd = |osd: Option<OsdId>| osd.map(|osd| osd.0);
    MoveJson { pg: next.pg.to_string(), from: osd(next.from), to: osd(next.to), reason: reason_word(next.reason) }
}

/// A plan in numbers.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary {
    /// Copies that are made on other OSDs.
    pub copies: usize,
    /// Copies that are only given up.
    pub dropped: usize,
    pub bytes: u64,
    /// The most of them that come to one OSD.
    pub osd_bytes_max: u64,
    /// Copies that stay on OSDs that are to hold nothing: no other one may take them.
    pub stuck: u32,
    /// How many moves for each.
    reasons: Vec<(MoveReason, usize)>,
    /// How full the fullest OSD is against the mean.
    pub balance: Option<f64>,
    pub balance_then: Option<f64>,
    /// Pools whose PGs split first: name, PGs now, PGs then.
    grown: Vec<(String, u32, u32)>,
}

impl Summary {
    pub fn new(view: &ClusterView, plan: &MovePlan, suppose: &[Supposition], bytes: &CopyBytes<'_>) -> Summary {
        let made: Vec<&PgMove> = plan.moves.iter().filter(|next| next.to.is_some()).collect();
        let reasons = [MoveReason::Copies, MoveReason::Out, MoveReason::Domain, MoveReason::Balance];
        let moves_for = |reason| plan.moves.iter().filter(|next| next.reason == reason).count();
        let shares = placement::shares(view, &placement::candidates(view), &BTreeMap::new());
        let shares_then = placement::shares(view, &supposed(view, suppose, plan), &plan.grown);
        let copies_on = |osd| plan.copies.get(&osd).copied().unwrap_or_default();
        let grown = view.pools.values().filter_map(|p| Some((p.name.to_string(), p.pg_count, *plan.grown.get(&p.id)?)));
        let grown: Vec<(String, u32, u32)> = grown.collect();
        let arriving = bytes.arriving(plan);
        Summary {
            copies: made.len(),
            dropped: plan.moves.len() - made.len(),
            bytes: arriving.values().sum(),
            osd_bytes_max: arriving.values().copied().max().unwrap_or(0),
            grown,
            reasons: reasons.into_iter().map(|r| (r, moves_for(r))).filter(|(_, moves)| *moves > 0).collect(),
            stuck: plan
                .copies
                .iter()
                .filter(|(osd, _)| !shares_then.contains_key(osd))
                .map(|(_, (_, later))| later)
                .sum(),
            balance: placement::balance(&shares, |osd| copies_on(osd).0),
            balance_then: placement::balance(&shares_then, |osd| copies_on(osd).1),
        }
    }

    pub fn describe(&self) -> String {
        let mut parts = Vec::new();
        if self.copies > 0 {
            parts.push(format!("{}, about {}", count(self.copies, "copy", "copies"), format_bytes(self.bytes)));
        }
        if self.dropped > 0 {
            parts.push(format!("{} removed", count(self.dropped, "copy is", "copies are")));
        }
        if parts.is_empty() {
            return "nothing".to_owned();
        }
        let reasons: Vec<String> =
            self.reasons.iter().map(|(r, moves)| format!("{moves} {}", reason_text(*r))).collect();
        format!("{}: {}", parts.join("; "), reasons.join(", "))
    }

    /// A line for each pool that grows.
    pub fn describe_splits(&self) -> String {
        let line = |(pool, now, then): &(String, u32, u32)| {
            format!("splits   pool {pool} grows from {now} to {then} placement groups; splitting copies no data\n")
        };
        self.grown.iter().map(line).collect()
    }

    /// What is to be added, if anything is.
    pub fn describe_stuck(&self) -> Option<String> {
        let copies = count(usize::try_from(self.stuck).unwrap_or(usize::MAX), "copy", "copies");
        (self.stuck > 0).then(|| format!("{copies} on draining OSDs: no other OSD is eligible; add OSDs"))
    }

    pub fn json(&self) -> PlanJson {
        let reasons: BTreeMap<&str, usize> = self.reasons.iter().map(|(r, moves)| (reason_word(*r), *moves)).collect();
        PlanJson {
            copies: self.copies,
            given_up: self.dropped,
            bytes: self.bytes,
            reasons,
            no_place: self.stuck,
            pg_targets: self.grown.iter().map(|(pool, _, then)| (pool.clone(), *then)).collect(),
        }
    }

    pub fn balance_json(&self) -> BalanceJson {
        BalanceJson { now: self.balance.map(rounded), then: self.balance_then.map(rounded) }
    }
}

/// The OSDs, if these things were so.
fn supposed(view: &ClusterView, suppose: &[Supposition], plan: &MovePlan) -> BTreeMap<OsdId, Candidate> {
    let mut osds = placement::candidates(view);
    // New ones get the next ids, in their order.
    let is_new = |osd: &&OsdId| !view.osds.contains_key(osd) && placement::place(view, **osd).out.is_none();
    let mut new = plan.copies.keys().filter(is_new);
    for supposition in suppose {
        match supposition {
            Supposition::Change(osd, change) => {
                let Some(Candidate { place, .. }) = osds.get_mut(osd) else { continue };
                match change {
                    OsdChange::Out(out) => place.out = out.then_some(Out::Asked),
                    OsdChange::Weight(weight) => place.weight = *weight,
                    OsdChange::Place { zone, .. } => place.zone.clone_from(zone),
                }
            }
            Supposition::LoseHost(lost) => {
                osds.values_mut().filter(|osd| osd.host == *lost).for_each(|osd| osd.place.out = Some(Out::Silent));
            }
            Supposition::LoseOsds(lost) => {
                osds.iter_mut()
                    .filter(|(id, _)| lost.contains(id))
                    .for_each(|(_, osd)| osd.place.out = Some(Out::Silent));
            }
            Supposition::Add { host, capacity, zone, class, .. } => {
                let place = OsdPlace { zone: zone.clone(), ..OsdPlace::default() };
                let osd = Candidate { host: host.clone(), capacity: *capacity, place, class: class.clone() };
                osds.extend(new.next().map(|id| (*id, osd)));
            }
        }
    }
    osds
}

/// How many bytes a second come to the OSDs that are getting copies; `None` where none is, or nothing comes. What clients write there is in it.
pub async fn rate(control: &Control, view: &ClusterView) -> Result<Option<u64>, CliError> {
    let arriving = placement::moving(view).arriving;
    if arriving.is_empty() {
        return Ok(None);
    }
    let (before, begin) = (control.status().await?, Instant::now());
    tokio::time::sleep(Duration::from_secs(RATE_SECONDS)).await;
    let after = control.status().await?;
    let used = |service: &ServiceStatus, osd| service.usage.get(osd).map_or(0, |usage| usage.data + usage.index);
    let more: u64 = arriving.keys().map(|osd| used(&after, osd).saturating_sub(used(&before, osd))).sum();
    Ok(Some((more as f64 / begin.elapsed().as_secs_f64()) as u64).filter(|rate| *rate > 0))
}

/// "1 copy", "2 copies".
pub fn count(number: usize, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}

pub fn rounded(ratio: f64) -> f64 {
    (ratio * 100.0).round() / 100.0
}

/// As in "the fullest OSD has 1.24 times its share".
pub fn balance_text(balance: Option<f64>) -> String {
    balance.map_or_else(|| "nothing".to_owned(), |balance| format!("{:.2} times its share", rounded(balance)))
}

/// About how long so many bytes take.
pub fn time_text(bytes: u64, rate: u64) -> String {
    rounded_duration(bytes / rate.max(1))
}

#[derive(Serialize)]
pub struct MoveJson {
    pg: String,
    from: Option<u32>,
    to: Option<u32>,
    reason: &'static str,
}

#[derive(Serialize)]
pub struct PlanJson {
    copies: usize,
    given_up: usize,
    bytes: u64,
    reasons: BTreeMap<&'static str, usize>,
    no_place: u32,
    pg_targets: BTreeMap<String, u32>,
}

#[derive(Serialize)]
pub struct BalanceJson {
    now: Option<f64>,
    then: Option<f64>,
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::output::to_value;
    use crate::placement::tests::{PG, view};
    use ashlar_types::control::OsdUsage;
    use ashlar_types::layout::FailureDomain;

    pub fn service(data: &[u64]) -> ServiceStatus {
        let usage = |data: &u64| OsdUsage { data: *data, ..OsdUsage::default() };
        ServiceStatus {
            leader: String::new(),
            usage: (1..).map(OsdId).zip(data.iter().map(usage)).collect(),
            volumes_kept: 0,
            volumes_in_bin: 0,
            bin_bytes: 0,
        }
    }

    #[test]
    fn a_plan_is_weighed_by_what_its_copies_have() {
        let view = view(&["a", "b", "c"], 2, FailureDomain::Host);
        let (service, reason) = (service(&[100, 300, 5]), MoveReason::Balance);
        let suppose = [
            Supposition::LoseHost("a".into()),
            Supposition::Add {
                class: None,
                host: "d".into(),
                rack: String::new(),
                zone: String::new(),
                capacity: 1 << 30,
            },
        ];
        let plan = MovePlan {
            moves: vec![PgMove { pg: PG, from: Some(OsdId(1)), to: Some(OsdId(4)), reason }],
            copies: BTreeMap::from([(OsdId(1), (1, 0)), (OsdId(2), (1, 1)), (OsdId(3), (0, 0)), (OsdId(4), (0, 1))]),
            ..MovePlan::default()
        };
        let summary = Summary::new(&view, &plan, &suppose, &CopyBytes::new(&view, &service.usage));
        assert_eq!((summary.copies, summary.dropped, summary.bytes), (1, 0, 200));
        let balances = [summary.balance, summary.balance_then].map(|balance| balance.map(rounded));
        assert_eq!(balances, [Some(1.5); 2], "of three, before and after");
        assert_eq!(summary.describe_stuck(), None);
        assert_eq!(summary.describe(), "1 copy, about 200B: 1 to balance the OSDs");
        assert_eq!(to_value(summary.json())["reasons"]["balance"], 1);
    }
}
