//! `ashlar pool`.

pub mod df;
pub mod growth;
pub mod locality;
mod pool_delete;
pub mod space;
mod stretch;

use super::layout::move_job;
use super::rename;
use super::security::key;
use super::volume::migrate;
use crate::args::{FailureDomainArg, PoolCommand, PoolCreateArgs, PoolSetArgs, SwitchArg};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use crate::placement;
use ashlar_health::PoolState;
use ashlar_health::pgs::pool_state;
use ashlar_health::sites::StretchedPool;
use ashlar_types::control::PlacementChange;
use ashlar_types::erasure::Code;
use ashlar_types::layout::{FailureDomain, PoolSpec, Scope};
use ashlar_types::recovery::MoveGoal;
use ashlar_types::view::{ClusterView, PoolInfo};
use ashlar_types::{Name, format_duration};
use serde::Serialize;
use std::fmt::Write as _;

pub async fn run(control: &Control, command: PoolCommand) -> Result<Output, CliError> {
    match command {
        PoolCommand::Create(args) => create(control, args).await,
        PoolCommand::List => {
            let view = control.view().await?;
            let mut table = Table::new(&["NAME", "REPLICAS", "MIN-SIZE", "PGS", "FAILURE-DOMAIN", "STATE"]);
            for pool in view.pools.values() {
                let numbers = [u32::from(pool.replicas), u32::from(pool.min_size), pool.pg_count];
                let mut numbers = numbers.map(|number| number.to_string());
                view.code_of(pool.id).into_iter().for_each(|code| numbers[0] = format!("ec {code}"));
                if view.stretch(pool.id).is_some() {
                    numbers[0] = format!("{0}+{0} stretched", pool.replicas / 2);
                }
                let apart = placement::apart(&view, pool.id);
                let domain = match apart.is_met() {
                    true => apart.wanted.to_string(),
                    false => format!("{}, not met: {}", apart.wanted, apart.now),
                };
                let state = pool_state(&view, pool.id).word().to_owned();
                table.row([pool.name.to_string()].into_iter().chain(numbers).chain([domain, state]));
            }
            Ok(Output::new(table.render(), view.pools.values().map(|pool| pool_json(pool, &view)).collect::<Vec<_>>()))
        }
        PoolCommand::Show { name } => {
            let view = control.view().await?;
            let pool = view.pools.values().find(|pool| pool.name == name).ok_or(CliError::NoPool { name })?;
            let report = space::of_pools(control).await?;
            let used = report.pools.iter().find(|(id, _)| *id == pool.id).map(|(_, space)| *space).unwrap_or_default();
            let encrypt = key::status(control).await?.pools.contains(&pool.name);
            let local_after = locality::delay_of(control, pool.id).await?;
            let (json, space) = (pool_json(pool, &view), space::pool_space_json(&used));
            let value = PoolDetailsJson { pool: json, space, encrypt, local_after };
            let local = local_after.map(|delay| format!("local       {}\n", locality::rule(delay))).unwrap_or_default();
            let encrypts = if encrypt { "encrypts    new volumes\n" } else { "" };
            let space = space::describe_pool(&used, view.stretch(pool.id).is_some());
            Ok(Output::new(describe(pool, &view) + encrypts + &local + &space, value))
        }
        PoolCommand::Set(args) => set(control, args).await,
        PoolCommand::Stretch { name, rule, witness } => stretch::stretch(control, name, rule, witness).await,
        PoolCommand::Unstretch { name, zone, replicas } => stretch::unstretch(control, name, zone, replicas).await,
        PoolCommand::Rename { name, to } => rename::pool(control, name, to).await,
        PoolCommand::Migrate(args) => migrate::pool(control, args).await,
        PoolCommand::Delete { name } => pool_delete::run(control, name).await,
    }
}

async fn create(control: &Control, args: PoolCreateArgs) -> Result<Output, CliError> {
    let PoolCreateArgs {
        name,
        replicas,
        ec,
        degraded_ok,
        min_size,
        failure_domain,
        scope,
        over_commit,
        bin_retention,
        encrypt,
        local,
        local_after,
        stretch,
        rule,
    } = args;
    if !stretch && (rule.zones.is_some() || rule.copies.is_some()) {
        return Err(CliError::Usage { what: "--zones and --copies need --stretch".into() });
    }
    // A stretched pool begins with a copy in each zone.
    let replicas = replicas.or(stretch.then_some(2));
    let failure_domain = failure_domain.or(stretch.then_some(FailureDomainArg::Zone));
    let over_commit = over_commit.and_then(|arg| arg.0);
    let replicas = replicas.or(ec.map(Code::shards)).expect("the command line requires one of them");
    let usual = PoolSpec::new(name, replicas, min_size, over_commit);
    let domain = failure_domain.map_or(usual.failure_domain, Into::into);
    let spec = PoolSpec { failure_domain: domain, scope: scope.over(Scope::default()), ..usual };
    if let Some(code) = ec.filter(|_| !degraded_ok) {
        check_domains(&control.view().await?, &spec, code, failure_domain.is_some())?;
    }
    let local = local.then(|| local_after.unwrap_or(locality::DELAY_DEFAULT));
    let pool = ashlar_ops::pool::create(control, spec, ec, bin_retention, encrypt, local).await?;
    let pool = if stretch { stretch::new_pool(control, pool.name, rule).await? } else { pool };
    if encrypt {
        key::tell_what_to_back_up(control).await;
    }
    let kept = match bin_retention {
        None | Some(0) => String::new(),
        Some(seconds) => format!("; deleted volumes are kept in the bin for {}", format_duration(seconds)),
    };
    let local = local.map(|delay| format!("; {}", locality::rule(delay))).unwrap_or_default();
    let view = control.view().await?;
    let text = format!(
        "pool {} created: {}, writes need {}, {} placement groups{kept}{local}",
        pool.name,
        placement::apart(&view, pool.id).describe(),
        describe_min_size(&pool, &view),
        pool.pg_count
    );
    let apart = placement::apart(&view, pool.id);
    let warning = match ec.filter(|_| degraded_ok && apart.is_impossible()) {
        Some(code) => format!(
            "\nthe pool starts degraded: until there are {} {}, a single failure may lose more than one shard, or \
             some shards are not stored at all",
            code.shards(),
            placement::plural(apart.wanted)
        ),
        None => String::new(),
    };
    Ok(Output::new(text + &warning, pool_json(&pool, &view)))
}

fn check_domains(view: &ClusterView, spec: &PoolSpec, code: Code, is_explicit: bool) -> Result<(), CliError> {
    let Some(missing) = placement::missing_domains(view, spec, code, is_explicit) else { return Ok(()) };
    let way = match placement::parts(view, &spec.scope, FailureDomain::Osd) >= code.data().into() {
        true => {
            "add more, use a smaller code or failure domain, or accept less protection until then with --degraded-ok"
        }
        false => "add more, or use a smaller code; even --degraded-ok needs an OSD for each data shard",
    };
    Err(CliError::Precondition { what: format!("{missing}; {way}") })
}

async fn set(control: &Control, args: PoolSetArgs) -> Result<Output, CliError> {
    let PoolSetArgs {
        name,
        pgs,
        replicas,
        ec,
        min_size,
        failure_domain,
        scope,
        over_commit,
        bin_retention,
        encrypt,
        local,
        local_after,
    } = args;
    if let Some(code) = ec {
        let what = format!(
            "the erasure code of pool {name} cannot be changed in place; run `ashlar pool create NEW --ec {code}`, \
             then `ashlar pool migrate {name} --to NEW`, or `ashlar volume migrate` for single volumes; they can stay \
             in use"
        );
        return Err(CliError::Usage { what });
    }
    let mut changes = ashlar_ops::pool::Changes::default();
    let failure_domain = failure_domain.map(Into::into);
    changes.placement = PlacementChange { scope: None, replicas, min_size, failure_domain, pgs };
    if scope.is_given() {
        let view = control.view().await?;
        let before = view.pools.values().find(|pool| pool.name == name).map(|pool| placement::scope(&view, pool.id));
        changes.placement.scope = Some(scope.over(before.unwrap_or_default()));
    }
    changes.over_commit = over_commit.map(|arg| arg.0);
    changes.retention = bin_retention;
    changes.encrypt = encrypt.map(SwitchArg::is_on);
    changes.local = locality::change(control, &name, local.map(SwitchArg::is_on), local_after).await?;
    ashlar_ops::pool::change(control, &name, &changes).await?;

    let view = control.view().await?;
    let pool = view.pools.values().find(|pool| pool.name == name).ok_or(CliError::NoPool { name: name.clone() })?;
    let mut said = Vec::new();
    let mut json = ChangesJson {
        pool: ChangedPoolJson::Name { name: name.clone() },
        over_commit: None,
        bin_retention: None,
        encrypt: None,
        local_after: None,
    };
    if let Some(scope) = &changes.placement.scope {
        said.push(format!("pool {name} uses {scope}; copies move in the background"));
        json.pool = ChangedPoolJson::Scope { name: name.clone(), scope: scope.clone() };
    }
    if changes.placement.changes_copies() {
        let apart = placement::apart(&view, pool.id).describe();
        said.push(format!(
            "pool {name} keeps {apart}, and writes need {}; copies move in the background",
            describe_min_size(pool, &view)
        ));
        json.pool = ChangedPoolJson::Whole(pool_json(pool, &view));
    }
    if pgs.is_some() {
        said.push(format!("placement groups of pool {name}: {}", growth::describe(&view, pool)));
        json.pool = ChangedPoolJson::Whole(pool_json(pool, &view));
    }
    if let Some(over_commit) = changes.over_commit {
        let ratio = over_commit.map(|ratio| f64::from(ratio.0) / 100.0);
        let capacity = if view.stretch(pool.id).is_some() { "its capacity" } else { "the capacity of its OSDs" };
        said.push(match ratio {
            Some(ratio) => format!("pool {name} may provision up to {ratio} times {capacity}"),
            None => format!("pool {name} has no over-commit limit"),
        });
        json.over_commit = Some(ratio);
    }
    if let Some(seconds) = bin_retention {
        said.push(match seconds {
            0 => format!("deleted volumes of pool {name} are not kept in the bin"),
            _ => format!("deleted volumes of pool {name} are kept in the bin for {}", format_duration(seconds)),
        });
        json.bin_retention = Some(seconds);
    }
    if let Some(on) = changes.encrypt {
        if on {
            key::tell_what_to_back_up(control).await;
        }
        said.push(format!("pool {name} {} new volumes", if on { "encrypts" } else { "does not encrypt" }));
        json.encrypt = Some(on);
    }
    if let Some(rule) = changes.local {
        said.push(match rule {
            Some(delay) => format!(
                "pool {name} is local: {}; convert an existing volume with `ashlar volume migrate VOLUME --pool {name}`",
                locality::rule(delay)
            ),
            None => format!("pool {name} is not local"),
        });
        json.local_after = Some(rule);
    }
    let output = Output::new(said.join("\n"), json);
    match replicas.and(Some(MoveGoal::Replicas(pool.id))) {
        Some(begun) => move_job::announce(control, move |goal| goal == begun, output).await,
        None => Ok(output),
    }
}

fn describe(pool: &PoolInfo, view: &ClusterView) -> String {
    let mut text = String::new();
    let _ = writeln!(text, "name        {}", pool.name);
    let _ = writeln!(text, "id          {}", pool.id);
    let _ = writeln!(text, "state       {}", pool_state(view, pool.id).word());
    let min_size = describe_min_size(pool, view);
    let _ = match view.code_of(pool.id) {
        Some(code) => writeln!(text, "code        {code}, reads need {} shards, writes need {min_size}", code.data()),
        None => writeln!(text, "replicas    {}, writes need {min_size}", pool.replicas),
    };
    let _ = writeln!(text, "uses        {}", placement::scope(view, pool.id));
    let _ = writeln!(text, "apart       {}", placement::apart(view, pool.id).describe());
    text.extend(stretch::describe(view, pool.id));
    let _ = writeln!(text, "pgs         {}", growth::describe(view, pool));
    text
}

/// The pool's `min_size`, and where it differs from what an operator may expect.
pub(super) fn describe_min_size(pool: &PoolInfo, view: &ClusterView) -> String {
    let default = view.default_min_size(pool);
    let fixed = (view.is_min_size_fixed(pool.id) && pool.min_size != default)
        .then(|| format!("set by hand; the default is {default}"));
    let behind = view.pgs.values().filter(|pg| pg.pg.pool == pool.id && pg.min_size < pool.min_size).count();
    let behind = (behind > 0).then(|| format!("fewer in {behind} placement groups, until they have as many in sync"));
    match Vec::from_iter(fixed.into_iter().chain(behind)).join("; ") {
        notes if notes.is_empty() => pool.min_size.to_string(),
        notes => format!("{} ({notes})", pool.min_size),
    }
}

pub fn pool_json(pool: &PoolInfo, view: &ClusterView) -> PoolJson {
    let apart = placement::apart(view, pool.id);
    PoolJson {
        id: pool.id.0,
        name: pool.name.clone(),
        replicas: pool.replicas,
        ec: view.code_of(pool.id).map(|code| code.to_string()),
        min_size: pool.min_size,
        min_size_fixed: view.is_min_size_fixed(pool.id),
        pg_count: pool.pg_count,
        scope: placement::scope(view, pool.id),
        pg_target: growth::target(view, pool).count,
        pgs_fixed: growth::target(view, pool).is_fixed,
        failure_domain: apart.wanted.word(),
        failure_domain_met: apart.is_met(),
        stretch: StretchedPool::of(view, pool.id).map(Box::new),
        state: pool_state(view, pool.id),
    }
}

#[derive(Serialize)]
struct PoolDetailsJson {
    #[serde(flatten)]
    pool: PoolJson,
    space: space::PoolSpaceJson,
    encrypt: bool,
    /// In seconds, if the pool is local.
    #[serde(skip_serializing_if = "Option::is_none")]
    local_after: Option<u64>,
}

#[derive(Serialize)]
pub struct PoolJson {
    id: u32,
    name: Name,
    replicas: u8,
    ec: Option<String>,
    min_size: u8,
    min_size_fixed: bool,
    pg_count: u32,
    scope: Scope,
    pg_target: u32,
    pgs_fixed: bool,
    failure_domain: &'static str,
    failure_domain_met: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    stretch: Option<Box<StretchedPool>>,
    state: PoolState,
}

/// The result of `pool set`, which leaves out settings that were not given.
#[derive(Serialize)]
struct ChangesJson {
    #[serde(flatten)]
    pool: ChangedPoolJson,
    /// Null if the limit was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    over_commit: Option<Option<f64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bin_retention: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encrypt: Option<bool>,
    /// Null if the pool is no longer local.
    #[serde(skip_serializing_if = "Option::is_none")]
    local_after: Option<Option<u64>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum ChangedPoolJson {
    Name { name: Name },
    Scope { name: Name, scope: Scope },
    Whole(PoolJson),
}
