//! Of a placement group: its members, how each came or why it goes, and where its copies would go.

use crate::commands::layout::plan;
use crate::commands::osd::{or_dash, out_reason};
use crate::commands::pool::growth;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use crate::placement;
use ashlar_health::pgs::pg_state;
use ashlar_types::layout::PgMove;
use ashlar_types::view::{ClusterView, PgConfig};
use ashlar_types::{OsdId, PgId};
use serde::Serialize;
use std::fmt::Write as _;

/// What the code that decides says of it.
struct Future {
    planned: Vec<PgMove>,
    /// Of each member: who gets its copy should it hold nothing.
    substitutes: Vec<(OsdId, Option<OsdId>)>,
}

pub async fn explain(control: &Control, pg: PgId) -> Result<Output, CliError> {
    let view = control.view().await?;
    let Some(config) = view.pgs.get(&pg) else {
        return Err(CliError::NotFound { what: format!("placement group {pg} does not exist") });
    };
    let future = ask(control, &view, config).await?;
    Ok(Output::new(describe(&view, config, &future), to_json(&view, config, &future)))
}

async fn ask(control: &Control, view: &ClusterView, config: &PgConfig) -> Result<Future, CliError> {
    let of_it = |next: &PgMove| next.pg == config.pg;
    let planned = plan::ask(control, Vec::new()).await?.moves.into_iter().filter(of_it).collect();
    let mut substitutes = Vec::new();
    for osd in placement::staying(view, config) {
        if placement::place(view, osd).takes_nothing() {
            continue;
        }
        let without = ashlar_ops::drain::check(control, &[osd]).await?.plan;
        let replaced = without.moves.iter().find(|next| of_it(next) && next.from == Some(osd));
        substitutes.push((osd, replaced.and_then(|next| next.to)));
    }
    Ok(Future { planned, substitutes })
}

fn describe(view: &ClusterView, config: &PgConfig, future: &Future) -> String {
    let pool = pool_name(view, config);
    let mut text = format!("{} of pool {pool} is {} at {}\n", config.pg, pg_state(config, view).word(), config.epoch);
    let mut table = Table::new(&["OSD", "STATE", "HOST", "RACK", "ZONE", "WHY"]);
    for osd in &config.members {
        let place = placement::place(view, *osd);
        let host = view.osds.get(osd).map_or("", |info| info.host.as_str());
        let stands = [host, &place.rack, &place.zone].map(or_dash);
        let shard = shard_of(view, config, *osd).map(|shard| format!(", {shard}")).unwrap_or_default();
        let cells = [osd.to_string(), format!("{}{shard}", member_state(view, config, *osd))];
        table.row(cells.into_iter().chain(stands).chain([why_member(view, config, *osd)]));
    }
    text.push_str(&table.render());
    let _ = writeln!(text, "pool    {}", placement::apart(view, config.pg.pool).describe());
    text.push_str(&growth::describe_splits(view, config.pg));
    for next in &future.planned {
        let _ = writeln!(text, "next    {}", describe_move(next));
    }
    if future.planned.is_empty() {
        text.push_str("next    no moves are planned\n");
    }
    for (osd, to) in &future.substitutes {
        let who = match to {
            None => "no other OSD could get its copy".to_owned(),
            Some(to) if view.osds.get(to).is_some_and(|info| !info.up) => {
                format!("{to} would get its copy, but is down itself")
            }
            Some(to) => format!("{to} would get its copy"),
        };
        let _ = writeln!(text, "if      {osd} were out or lost, {who}");
    }
    text
}

fn to_json(view: &ClusterView, config: &PgConfig, future: &Future) -> PgJson {
    let wanted = placement::apart(view, config.pg.pool).wanted;
    let member = |osd: &OsdId| {
        let place = placement::place(view, *osd);
        MemberJson {
            osd: osd.0,
            state: member_state(view, config, *osd),
            shard: shard_of(view, config, *osd),
            in_sync: config.is_in_sync(*osd),
            leaving: placement::leaving(view, config.pg).contains(osd),
            host: view.osds.get(osd).map(|info| info.host.clone()),
            rack: place.rack.clone(),
            zone: place.zone.clone(),
            why: why_member(view, config, *osd),
        }
    };
    let substitute = |(osd, to): &(OsdId, Option<OsdId>)| SubstituteJson { osd: osd.0, to: to.map(|to| to.0) };
    PgJson {
        pg: config.pg.to_string(),
        pool: pool_name(view, config),
        epoch: config.epoch.0,
        splits: growth::splits_json(view, config.pg),
        state: pg_state(config, view).word(),
        failure_domain: wanted.word(),
        failure_domain_met: !placement::is_shared(view, &placement::staying(view, config), wanted),
        members: config.members.iter().map(member).collect(),
        planned: future.planned.iter().map(plan::move_json).collect(),
        if_out: future.substitutes.iter().map(substitute).collect(),
    }
}

/// In an erasure-coded PG.
fn shard_of(view: &ClusterView, config: &PgConfig, osd: OsdId) -> Option<String> {
    let coding = view.codings.get(&config.pg)?;
    let position = *coding.positions.get(&osd)?;
    Some(
        position
            .checked_sub(coding.code.data())
            .map_or_else(|| format!("data {position}"), |nth| format!("parity {nth}")),
    )
}

fn pool_name(view: &ClusterView, config: &PgConfig) -> String {
    let pool = config.pg.pool;
    view.pools.get(&pool).map_or_else(|| pool.to_string(), |pool| pool.name.to_string())
}

fn describe_move(next: &PgMove) -> String {
    let reason = plan::reason_text(next.reason);
    match (next.from, next.to) {
        (Some(from), Some(to)) => format!("the copy on {from} moves to {to} {reason}"),
        (_, Some(to)) => format!("{to} gets a copy {reason}"),
        (Some(from), None) => format!("the copy on {from} is removed {reason}"),
        (None, None) => "no moves are planned".to_owned(),
    }
}

fn member_state(view: &ClusterView, config: &PgConfig, osd: OsdId) -> &'static str {
    let is_up = view.osds.get(&osd).is_some_and(|info| info.up);
    match (is_up, config.is_in_sync(osd)) {
        (true, true) if config.primary == Some(osd) => "primary",
        (true, true) => "in sync",
        (true, false) => "joining",
        (false, true) => "down, has all",
        (false, false) => "down",
    }
}

fn why_member(view: &ClusterView, config: &PgConfig, osd: OsdId) -> String {
    if placement::leaving(view, config.pg).contains(&osd) {
        return format!("leaves once enough other members are in sync: {}", why_leaving(view, config, osd));
    }
    let since = view.turnovers.get(&config.pg).and_then(|turnover| turnover.since.get(&osd));
    match since {
        Some(since) if config.is_in_sync(osd) => format!("joined at {since}"),
        Some(since) => format!("receiving a copy since {since}"),
        None => "original member".to_owned(),
    }
}

/// As far as it can be told afterwards.
fn why_leaving(view: &ClusterView, config: &PgConfig, osd: OsdId) -> &'static str {
    let place = placement::place(view, osd);
    let wanted = placement::apart(view, config.pg.pool).wanted;
    let shares = |other: &OsdId| *other != osd && placement::is_shared(view, &[osd, *other], wanted);
    match place.out {
        Some(out) => out_reason(out),
        None if place.weight == 0 => "its weight is 0",
        None if placement::staying(view, config).iter().any(shares) => "it shares a failure domain with another member",
        None => "the cluster is rebalancing, or the pool's replica count was reduced",
    }
}

#[derive(Serialize)]
struct MemberJson {
    osd: u32,
    state: &'static str,
    shard: Option<String>,
    in_sync: bool,
    leaving: bool,
    host: Option<String>,
    rack: String,
    zone: String,
    why: String,
}

#[derive(Serialize)]
struct SubstituteJson {
    osd: u32,
    to: Option<u32>,
}

#[derive(Serialize)]
struct PgJson {
    pg: String,
    pool: String,
    epoch: u32,
    splits: Vec<growth::SplitJson>,
    state: &'static str,
    failure_domain: &'static str,
    failure_domain_met: bool,
    members: Vec<MemberJson>,
    planned: Vec<plan::MoveJson>,
    if_out: Vec<SubstituteJson>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::to_value;
    use crate::placement::tests::{PG, set_place, view};
    use ashlar_types::Epoch;
    use ashlar_types::layout::{FailureDomain, MoveReason, Out, Turnover};
    use serde_json::Value;
    use std::collections::{BTreeMap, BTreeSet};

    #[test]
    fn who_comes_and_who_goes_is_told_with_the_reason() {
        let mut view = view(&["a", "b", "c"], 2, FailureDomain::Host);
        view.pgs.get_mut(&PG).expect("there").members.push(OsdId(3));
        let since = BTreeMap::from([(OsdId(3), Epoch(5))]);
        view.turnovers.insert(PG, Turnover { leaving: BTreeSet::from([OsdId(1)]), since });
        set_place(&mut view, 1, |place| place.out = Some(Out::Asked));
        let config = &view.pgs[&PG];
        let (from, to, reason) = (Some(OsdId(2)), Some(OsdId(3)), MoveReason::Balance);
        let planned = vec![PgMove { pg: PG, from, to, reason }];
        let future = Future { planned, substitutes: vec![(OsdId(2), None)] };
        let text = describe(&view, config, &future);
        for part in
            ["primary", out_reason(Out::Asked), "receiving a copy since", "osd.2 moves to osd.3", "no other OSD"]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
        let json = to_value(to_json(&view, config, &future));
        assert_eq!((&json["members"][0]["leaving"], &json["members"][2]["state"]), (&true.into(), &"joining".into()));
        assert_eq!((&json["if_out"][0]["to"], &json["failure_domain_met"]), (&Value::Null, &true.into()));
    }
}
