//! `ashlar pool`.

use super::{growth, key, move_job, space};
use crate::args::{OverCommitArg, PoolCommand, PoolCreateArgs, PoolSetArgs, SwitchArg};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use crate::placement;
use ashlar_health::PoolState;
use ashlar_health::pgs::pool_state;
use ashlar_types::control::ControlRequest;
use ashlar_types::encryption::EncryptionRequest;
use ashlar_types::erasure::Code;
use ashlar_types::layout::{FailureDomain, PoolSpec, Scope};
use ashlar_types::recovery::MoveGoal;
use ashlar_types::view::{ClusterView, PoolInfo};
use ashlar_types::{Level, Name};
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
            let value = PoolDetailsJson { pool: pool_json(pool, &view), space: space::pool_space_json(&used), encrypt };
            let encrypts = if encrypt { "encrypts    new volumes\n" } else { "" };
            Ok(Output::new(describe(pool, &view) + encrypts + &space::describe_pool(&used), value))
        }
        PoolCommand::Set(args) => set(control, args).await,
        PoolCommand::Rename { name, to } => super::rename::pool(control, name, to).await,
        PoolCommand::Migrate(args) => super::migrate::pool(control, args).await,
        PoolCommand::Delete { name } => super::pool_delete::run(control, name).await,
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
    } = args;
    let over_commit = over_commit.and_then(|arg| arg.0);
    let replicas = replicas.or(ec.map(Code::shards)).expect("the command line requires one of them");
    // A cluster of level 1 takes the failure domain in a second step.
    let has_rule = scope.is_given() || super::upgrade::level(control).await? >= Level::TWO;
    let request = if has_rule || ec.is_some() {
        let usual = PoolSpec::new(name, replicas, min_size.or(ec.map(Code::data)), over_commit);
        let domain = failure_domain.map_or(usual.failure_domain, Into::into);
        let spec = Box::new(PoolSpec { failure_domain: domain, scope: scope.over(Scope::default()), ..usual });
        match ec {
            Some(code) if degraded_ok => ControlRequest::PoolCreate { spec, code: Some(code) },
            Some(code) => {
                check_domains(&control.view().await?, &spec, code, failure_domain.is_some())?;
                ControlRequest::PoolCreate { spec, code: Some(code) }
            }
            None => ControlRequest::PoolCreate { spec, code: None },
        }
    } else {
        ControlRequest::pool_create(name, replicas, min_size, over_commit)
    };
    let pool: PoolInfo = control.call(request).await?;
    if failure_domain.is_some() && !has_rule {
        let failure_domain = failure_domain.map(Into::into);
        let name = pool.name.clone();
        control.ask(ControlRequest::PoolSetCopies { name, replicas: None, min_size: None, failure_domain }).await?;
    }
    if encrypt && let Err(error) = encrypt_new_volumes(control, &pool.name, true).await {
        // The pool must not be mistaken for one that encrypts.
        let _ = control.ask(ControlRequest::PoolDelete { name: pool.name }).await;
        return Err(error);
    }
    let kept = match bin_retention {
        None | Some(0) => String::new(),
        Some(seconds) => {
            keep_deleted(control, &pool.name, seconds).await?;
            format!("; deleted volumes are kept in the bin for {}", span_text(seconds))
        }
    };
    let view = control.view().await?;
    let text = format!(
        "pool {} created: {}, writes need {}, {} placement groups{kept}",
        pool.name,
        placement::apart(&view, pool.id).describe(),
        pool.min_size,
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

/// Each shard needs a failure domain of its own. Those of a cluster of one machine are its OSDs, unless `is_asked_for` others.
fn check_domains(view: &ClusterView, spec: &PoolSpec, code: Code, is_asked_for: bool) -> Result<(), CliError> {
    let count = |domain| placement::parts(view, &spec.scope, domain);
    let is_one_machine = !is_asked_for && count(FailureDomain::Host) <= 1;
    let domain = if is_one_machine { FailureDomain::Osd } else { spec.failure_domain };
    let (have, need) = (count(domain), usize::from(code.shards()));
    if have >= need {
        return Ok(());
    }
    let way = match count(FailureDomain::Osd) >= code.data().into() {
        true => {
            "add more, use a smaller code or failure domain, or accept less protection until then with --degraded-ok"
        }
        false => "add more, or use a smaller code; even --degraded-ok needs an OSD for each data shard",
    };
    let within = if spec.scope == Default::default() { "" } else { " in the requested class and zone" };
    Err(CliError::Precondition {
        what: format!(
            "{code} needs {need} {}, and the cluster has {have}{within}; {way}",
            placement::parts_name(view, domain)
        ),
    })
}

async fn set(control: &Control, args: PoolSetArgs) -> Result<Output, CliError> {
    let PoolSetArgs { name, pgs, replicas, ec, min_size, failure_domain, scope, over_commit, bin_retention, encrypt } =
        args;
    if let Some(code) = ec {
        let what = format!(
            "the erasure code of pool {name} cannot be changed in place; run `ashlar pool create NEW --ec {code}`, \
             then `ashlar pool migrate {name} --to NEW`, or `ashlar volume migrate` for single volumes; they can stay \
             in use"
        );
        return Err(CliError::Usage { what });
    }
    let mut said = Vec::new();
    let mut json = ChangesJson {
        pool: ChangedPoolJson::Name { name: name.clone() },
        over_commit: None,
        bin_retention: None,
        encrypt: None,
    };
    let mut begun: Option<MoveGoal> = None;
    if scope.is_given() {
        let view = control.view().await?;
        let before = view.pools.values().find(|pool| pool.name == name).map(|pool| placement::scope(&view, pool.id));
        let scope = scope.over(before.unwrap_or_default());
        said.push(format!("pool {name} uses {scope}; copies move in the background"));
        json.pool = ChangedPoolJson::Scope { name: name.clone(), scope: scope.clone() };
        control.ask(ControlRequest::PoolSetScope { name: name.clone(), scope }).await?;
    }
    if replicas.is_some() || min_size.is_some() || failure_domain.is_some() {
        let failure_domain = failure_domain.map(Into::into);
        let request = ControlRequest::PoolSetCopies { name: name.clone(), replicas, min_size, failure_domain };
        let pool: PoolInfo = control.call(request).await?;
        let view = control.view().await?;
        begun = replicas.and(Some(MoveGoal::Replicas(pool.id)));
        let apart = placement::apart(&view, pool.id).describe();
        said.push(format!(
            "pool {name} keeps {apart}, and writes need {}; copies move in the background",
            pool.min_size
        ));
        json.pool = ChangedPoolJson::Whole(pool_json(&pool, &view));
    }
    if let Some(pgs) = pgs {
        let pool: PoolInfo = control.call(ControlRequest::PoolSetPgs { name: name.clone(), pgs: pgs.0 }).await?;
        let view = control.view().await?;
        said.push(format!("placement groups of pool {name}: {}", growth::describe(&view, &pool)));
        json.pool = ChangedPoolJson::Whole(pool_json(&pool, &view));
    }
    if let Some(OverCommitArg(over_commit)) = over_commit {
        control.ask(ControlRequest::PoolSet { name: name.clone(), over_commit }).await?;
        let ratio = over_commit.map(|ratio| f64::from(ratio.0) / 100.0);
        said.push(match ratio {
            Some(ratio) => format!("pool {name} may provision up to {ratio} times the capacity of its OSDs"),
            None => format!("pool {name} has no over-commit limit"),
        });
        json.over_commit = Some(ratio);
    }
    if let Some(seconds) = bin_retention {
        keep_deleted(control, &name, seconds).await?;
        said.push(match seconds {
            0 => format!("deleted volumes of pool {name} are not kept in the bin"),
            _ => format!("deleted volumes of pool {name} are kept in the bin for {}", span_text(seconds)),
        });
        json.bin_retention = Some(seconds);
    }
    if let Some(on) = encrypt.map(SwitchArg::is_on) {
        encrypt_new_volumes(control, &name, on).await?;
        said.push(format!("pool {name} {} new volumes", if on { "encrypts" } else { "does not encrypt" }));
        json.encrypt = Some(on);
    }
    let output = Output::new(said.join("\n"), json);
    match begun {
        Some(begun) => move_job::announce(control, move |goal| goal == begun, output).await,
        None => Ok(output),
    }
}

fn describe(pool: &PoolInfo, view: &ClusterView) -> String {
    let mut text = String::new();
    let _ = writeln!(text, "name        {}", pool.name);
    let _ = writeln!(text, "id          {}", pool.id);
    let _ = writeln!(text, "state       {}", pool_state(view, pool.id).word());
    let _ = match view.code_of(pool.id) {
        Some(code) => writeln!(text, "code        {code}, reads and writes need {} shards", pool.min_size),
        None => writeln!(text, "replicas    {}, writes need {}", pool.replicas, pool.min_size),
    };
    let _ = writeln!(text, "uses        {}", placement::scope(view, pool.id));
    let _ = writeln!(text, "apart       {}", placement::apart(view, pool.id).describe());
    let _ = writeln!(text, "pgs         {}", growth::describe(view, pool));
    text
}

async fn encrypt_new_volumes(control: &Control, name: &Name, on: bool) -> Result<(), CliError> {
    control.ask(EncryptionRequest::PoolEncrypt { pool: name.clone(), on }.into()).await?;
    if on {
        key::tell_what_to_back_up(control).await;
    }
    Ok(())
}

async fn keep_deleted(control: &Control, name: &Name, retention: u64) -> Result<(), CliError> {
    control.ask(ControlRequest::PoolKeepDeleted { name: name.clone(), retention }).await.map(drop)
}

/// In the largest unit that it is a whole number of.
pub fn span_text(seconds: u64) -> String {
    let units = [(24 * 60 * 60, 'd'), (60 * 60, 'h'), (60, 'm')];
    let unit = units.into_iter().find(|(unit, _)| seconds.is_multiple_of(*unit));
    unit.map_or_else(|| format!("{seconds}s"), |(unit, letter)| format!("{}{letter}", seconds / unit))
}

pub fn pool_json(pool: &PoolInfo, view: &ClusterView) -> PoolJson {
    let apart = placement::apart(view, pool.id);
    PoolJson {
        id: pool.id.0,
        name: pool.name.clone(),
        replicas: pool.replicas,
        ec: view.code_of(pool.id).map(|code| code.to_string()),
        min_size: pool.min_size,
        pg_count: pool.pg_count,
        scope: placement::scope(view, pool.id),
        pg_target: growth::target(view, pool).count,
        pgs_fixed: growth::target(view, pool).is_fixed,
        failure_domain: apart.wanted.word(),
        failure_domain_met: apart.is_met(),
        state: pool_state(view, pool.id),
    }
}

#[derive(Serialize)]
struct PoolDetailsJson {
    #[serde(flatten)]
    pool: PoolJson,
    space: space::PoolSpaceJson,
    encrypt: bool,
}

#[derive(Serialize)]
pub struct PoolJson {
    id: u32,
    name: Name,
    replicas: u8,
    ec: Option<String>,
    min_size: u8,
    pg_count: u32,
    scope: Scope,
    pg_target: u32,
    pgs_fixed: bool,
    failure_domain: &'static str,
    failure_domain_met: bool,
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
}

#[derive(Serialize)]
#[serde(untagged)]
enum ChangedPoolJson {
    Name { name: Name },
    Scope { name: Name, scope: Scope },
    Whole(PoolJson),
}
