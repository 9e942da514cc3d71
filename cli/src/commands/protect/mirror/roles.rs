//! The commands that change roles or wait for the peer. Each picks its mirrors and its first stage.

use super::loss::{self, Loss};
use super::report::Report;
use super::runner::Runner;
use super::select;
use super::status::MirrorJson;
use crate::args::{MirrorBatch, MirrorSide};
use crate::commands::protect::mirrored;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_mirror_core::procedure::{AfterSync, Failback, Stage, select_for_failback};
use ashlar_protect::mirror::outcome;
use ashlar_types::mirror::MirrorRole::{self, Ended, Primary, Replica};
use ashlar_types::mirror::{Mirror, MirrorId, MirrorQuery, PointId, Resync};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Serialize)]
struct ChangedJson<'a> {
    /// Absent once the mirror is disabled.
    #[serde(flatten)]
    mirror: Option<MirrorJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    loss: Option<&'a Loss>,
}

struct Batch<'a> {
    runner: Runner<'a>,
    mirrors: Vec<Mirror>,
    losses: BTreeMap<MirrorId, Loss>,
}

pub async fn sync(control: &Control, args: &MirrorBatch) -> Result<Output, CliError> {
    let batch = Batch::new(control, "sync", args, &MirrorRole::is_source).await?;
    batch.run(Stage::Sync(AfterSync::Stop)).await
}

pub async fn switchover(
    control: &Control,
    args: &MirrorBatch,
    to: Option<MirrorSide>,
    force: bool,
) -> Result<Output, CliError> {
    let batch = Batch::new(control, "switchover", args, &|role| role != Ended).await?;
    let replicas = batch.mirrors.iter().filter(|mirror| mirror.role == Replica).count();
    let side = match to {
        Some(side) => side,
        None if replicas == 0 => MirrorSide::Peer,
        None if replicas == batch.mirrors.len() => MirrorSide::Here,
        None => {
            return refuse("this side is the primary of only some of these mirrors; add `--to here` or `--to peer`");
        }
    };
    match side {
        MirrorSide::Peer => batch.run(Stage::HandOver { force }).await,
        MirrorSide::Here if force => refuse("--force cannot fence the peer's clients; run the command on the primary"),
        MirrorSide::Here => batch.run(Stage::Claim { is_sent: false, is_failback: false }).await,
    }
}

pub async fn demote(control: &Control, args: &MirrorBatch, force: bool) -> Result<Output, CliError> {
    Batch::new(control, "demote", args, &|role| role != Ended).await?.run(Stage::Demote { force }).await
}

pub async fn failover(
    control: &Control,
    args: &MirrorBatch,
    force: bool,
    point: Option<PointId>,
) -> Result<Output, CliError> {
    let mut batch = Batch::new(control, "failover", args, &|role| role != Ended).await?;
    let promoted: Vec<&Mirror> = batch.mirrors.iter().filter(|mirror| mirror.role != Primary).collect();
    if args.mirrors.all && promoted.windows(2).any(|pair| pair[0].peer != pair[1].peer) {
        return refuse("this cluster has replicas of several peers; name the lost one with --peer");
    }
    if point.is_some() && batch.mirrors.len() > 1 {
        return refuse("--point applies to a single mirror");
    }
    batch.losses = loss::announce(control, &promoted, point).await?;
    batch.run(Stage::Promote { force, point }).await
}

pub async fn resync(control: &Control, args: &MirrorBatch, full: bool) -> Result<Output, CliError> {
    let batch = Batch::new(control, "resync", args, &|role| !matches!(role, Primary | Ended)).await?;
    batch.run(Stage::Resync(if full { Resync::Full } else { Resync::Difference })).await
}

pub async fn failback(
    control: &Control,
    args: &MirrorBatch,
    force: bool,
    resync_only: bool,
) -> Result<Output, CliError> {
    let mut batch = Batch::new(control, "failback", args, &|role| role != Ended).await?;
    let how = Failback { force, claim: !resync_only };
    if args.mirrors.all {
        batch.mirrors = match select_for_failback(batch.mirrors, how) {
            Ok(mirrors) => mirrors,
            Err(doubtful) => {
                return refuse(&format!(
                    "these mirrors have moved back to the peer, and may belong there: {}; name the mirrors to fail \
                     back instead of --all",
                    doubtful.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ")
                ));
            }
        };
    }
    batch.run(Stage::Failback(how)).await
}

pub async fn disable(
    control: &Control,
    args: &MirrorBatch,
    delete_replica: bool,
    force: bool,
) -> Result<Output, CliError> {
    let applies = |role| !delete_replica || matches!(role, Primary | Ended);
    Batch::new(control, "disable", args, &applies).await?.run(Stage::Disable { delete_replica, force }).await
}

impl<'a> Batch<'a> {
    async fn new(
        control: &'a Control,
        command: &'static str,
        args: &MirrorBatch,
        applies: &dyn Fn(MirrorRole) -> bool,
    ) -> Result<Batch<'a>, CliError> {
        let runner = Runner { control, command, timeout: Duration::from_secs(args.stall.timeout) };
        Ok(Batch { runner, mirrors: select::mirrors(control, &args.mirrors, applies).await?, losses: BTreeMap::new() })
    }

    async fn run(self, stage: Stage) -> Result<Output, CliError> {
        let tasks = self.runner.run(self.mirrors, stage).await?;
        let list = mirrored::list(self.runner.control, MirrorQuery::default()).await?;
        let mut report = Report::default();
        for task in tasks {
            let current = list.mirrors.iter().find(|mirror| mirror.id == task.mirror.id);
            let (mirror, name) = (current.unwrap_or(&task.mirror), &task.mirror.name);
            if task.failure.is_none() {
                report.line(format!("mirror {name}: {}", outcome::describe(stage, mirror)));
            }
            if matches!(stage, Stage::Failback(_) | Stage::Resync(_) | Stage::Promote { point: Some(_), .. }) {
                for kept in &mirror.kept {
                    let disks: Vec<String> =
                        mirror.members.iter().map(|member| format!("{}@{kept}", member.name)).collect();
                    report.line(format!("mirror {name}: this side's earlier data is kept in {}", disks.join(", ")));
                }
            }
            let details = ChangedJson {
                mirror: current.map(|mirror| MirrorJson::new(mirror, &list)),
                loss: self.losses.get(&mirror.id),
            };
            report.result(
                name,
                details,
                task.failure.map(|why| format!("{} of mirror {name} failed: {why}", self.runner.command)),
            );
        }
        Ok(report.finish())
    }
}

fn refuse(what: &str) -> Result<Output, CliError> {
    Err(CliError::Usage { what: what.to_owned() })
}
