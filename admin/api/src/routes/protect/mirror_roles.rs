//! Runs the procedures of the mirrors' role machine as tasks, and estimates what a failover would lose.

use crate::error::{Error, Result};
use crate::http::{Body, Call, Path, Query};
use crate::routes::Created;
use crate::tasks::store::TaskAction;
use crate::tasks::{self, Handle, Outcome};
use ashlar_mirror_core::procedure::{AfterSync, Failback, Stage};
use ashlar_ops::point::point_of;
use ashlar_protect::mirror::{self, Event, Loss, Runner, Task, outcome};
use ashlar_types::error_text::one_line;
use ashlar_types::mirror::{Link, Mirror, MirrorId, MirrorQuery, MirrorRole, PointId, Resync};
use axum::Json;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use utoipa::{IntoParams, ToSchema};

const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// A half-dead peer must not delay the recovery.
const ESTIMATE_TIMEOUT: Duration = Duration::from_secs(3);

/// The options are those of `ashlar mirror`. `force` fences this cluster's clients, except where it is described.
#[derive(Deserialize, ToSchema)]
#[serde(tag = "procedure", rename_all = "snake_case", deny_unknown_fields)]
pub enum MirrorProcedure {
    Sync {},
    /// A switchover to the peer.
    HandOver {
        force: Option<bool>,
    },
    /// A switchover to this cluster.
    TakeOver {},
    /// `force` accepts the loss of the writes that have not arrived.
    Failover {
        force: Option<bool>,
        point: Option<String>,
    },
    Failback {
        force: Option<bool>,
        resync_only: Option<bool>,
    },
    Demote {
        force: Option<bool>,
    },
    Resync {
        full: Option<bool>,
    },
    /// `force` releases a replica although its primary may still exist.
    Disable {
        force: Option<bool>,
        delete_replica: Option<bool>,
    },
}

impl MirrorProcedure {
    fn first_stage(self) -> Result<(TaskAction, Stage)> {
        use {MirrorProcedure as P, TaskAction as A};
        let on = |option: Option<bool>| option.unwrap_or(false);
        Ok(match self {
            P::Sync {} => (A::Sync, Stage::Sync(AfterSync::Stop)),
            P::HandOver { force } => (A::Switchover, Stage::HandOver { force: on(force) }),
            P::TakeOver {} => (A::Switchover, Stage::Claim { is_sent: false, is_failback: false }),
            P::Failover { force, point } => {
                (A::Failover, Stage::Promote { force: on(force), point: point_id(point.as_deref())? })
            }
            P::Failback { force, resync_only } => {
                (A::Failback, Stage::Failback(Failback { force: on(force), claim: !on(resync_only) }))
            }
            P::Demote { force } => (A::Demote, Stage::Demote { force: on(force) }),
            P::Resync { full } => (A::Resync, Stage::Resync(if on(full) { Resync::Full } else { Resync::Difference })),
            P::Disable { force, delete_replica } => {
                (A::Disable, Stage::Disable { force: on(force), delete_replica: on(delete_replica) })
            }
        })
    }
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct FailoverPoint {
    /// A point's id. The default is the newest.
    point: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub struct FailoverLoss {
    /// The peer's writes after this time may be lost. Null if a failover loses nothing.
    since: Option<u64>,
    /// How long ago that is.
    seconds: Option<u64>,
    /// Their size so far. Null unless the peer has answered.
    bytes: Option<u64>,
}

/// Reads the current state of a mirror and of its link.
pub async fn find(call: &Call, id: &str) -> Result<(Mirror, Option<Link>)> {
    let number = u64::from_str_radix(id, 16).map_err(|_| Error::not_found("mirror", id))?;
    let query = MirrorQuery { id: Some(MirrorId(number)), ..MirrorQuery::default() };
    let mut list = call.admin.monitor.unless_lasting_outage(mirror::list(&call.admin.control, query)).await??;
    let found = list.mirrors.pop().ok_or_else(|| Error::not_found("mirror", id))?;
    let link = list.link(&found.peer).cloned();
    Ok((found, link))
}

pub fn point_id(text: Option<&str>) -> Result<Option<PointId>> {
    text.map(|text| u64::from_str_radix(text, 16).map(PointId).map_err(|_| Error::not_found("point", text))).transpose()
}

/// Estimates what a failover to this cluster would lose.
#[utoipa::path(get, path = "/mirrors/{id}/loss", params(FailoverPoint), responses((status = 200, body = FailoverLoss)))]
pub async fn estimate_failover_loss(
    call: Call,
    Path(id): Path<String>,
    Query(to): Query<FailoverPoint>,
) -> Result<Json<FailoverLoss>> {
    let ((mirror, link), point) = (find(&call, &id).await?, point_id(to.point.as_deref())?);
    if mirror.role == MirrorRole::Primary {
        return Err(Error::conflict("This side is already the primary."));
    }
    point_of(&mirror, point).map_err(|why| Error::conflict(format!("The mirror cannot fail over: {why}")))?;
    let deadline = tokio::time::Instant::now() + ESTIMATE_TIMEOUT;
    let loss = Loss::estimate(&call.admin.control, &mirror, link.as_ref(), point, deadline).await;
    Ok(Json(FailoverLoss {
        since: loss.map(|it| it.since),
        seconds: loss.map(|it| it.seconds),
        bytes: loss.and_then(|it| it.bytes),
    }))
}

/// Starts a task that syncs or disables a mirror, or changes its roles. Repeating an interrupted one continues it.
#[utoipa::path(post, path = "/mirrors/{id}/procedures", request_body = MirrorProcedure, responses((status = 201, body = Created)))]
pub async fn start_mirror_procedure(
    call: Call,
    Path(id): Path<String>,
    Body(procedure): Body<MirrorProcedure>,
) -> Result<Created> {
    let ((mirror, _), (action, stage)) = (find(&call, &id).await?, procedure.first_stage()?);
    let subject = mirror.name.to_string();
    let work = async move |task: &Handle| run(task, mirror, stage).await;
    Ok(Created { id: tasks::start(&call, action, subject, work).await? })
}

async fn run(task: &Handle, before: Mirror, stage: Stage) -> Outcome {
    let query = MirrorQuery { id: Some(before.id), ..MirrorQuery::default() };
    let ended = drive(task, vec![before], stage).await?.pop().expect("one result for each mirror");
    if let Some(failure) = ended.failure {
        return Err(failure);
    }
    Ok(match mirror::list(&task.control, query).await {
        Ok(list) => outcome::describe(stage, list.mirrors.first().unwrap_or(&ended.mirror)),
        Err(_) => "it has succeeded".to_owned(),
    })
}

pub async fn drive(task: &Handle, mirrors: Vec<Mirror>, stage: Stage) -> std::result::Result<Vec<Task>, String> {
    let runner =
        Runner { service: &task.control, force_option: "the option to disconnect clients", timeout: STALL_TIMEOUT };
    let watch = |event| match event {
        Event::Waiting(why) => task.set_note(why),
        Event::Transferred(bytes) => task.set_bytes(bytes, 0),
    };
    runner.run(mirrors, stage, watch, task.cancelled()).await.map_err(|error| one_line(&error))
}
