//! Enables, changes, pauses and verifies mirrors.

use super::mirror_roles::{drive, find};
use super::{batch, optional_name};
use crate::error::{Error, Result};
use crate::http::{Body, Call, Path};
use crate::routes::Created;
use crate::target;
use crate::tasks::store::TaskAction;
use crate::tasks::{self, Handle, Outcome};
use ashlar_protect::mirror::{self, Change};
use ashlar_types::error_text::one_line;
use ashlar_types::mirror::{Mirror, MirrorSettings};
use ashlar_types::{Name, format_bytes};
use axum::response::NoContent;
use serde::Deserialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMirrors {
    /// The ids of 1 to 200 volumes.
    volumes: Vec<String>,
    /// The name of one mirror that keeps all volumes consistent. By default each volume gets its own.
    group: Option<String>,
    peer: String,
    rpo_seconds: u64,
    /// How many points each side keeps. The default is 1.
    keep: Option<u32>,
    /// The peer's pool for the replicas.
    pool: Option<String>,
}

/// An omitted key keeps its value.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MirrorEdit {
    rpo_seconds: Option<u64>,
    keep: Option<u32>,
    /// The peer's pool, for a replica that does not exist yet.
    pool: Option<String>,
}

/// Starts a task that enables mirrors. It removes those that the peer refuses, and does not wait for the first copies.
#[utoipa::path(post, path = "/mirrors", request_body = NewMirrors, responses((status = 201, body = Created)))]
pub async fn enable_mirrors(call: Call, Body(new): Body<NewMirrors>) -> Result<Created> {
    let ((volumes, subject), peer) = (batch(&new.volumes)?, target::name(&new.peer)?);
    if !(MirrorSettings::RPO_SECONDS_MIN..=MirrorSettings::RPO_SECONDS_MAX).contains(&new.rpo_seconds) {
        return Err(Error::invalid("The RPO must be from 5 seconds to 30 days."));
    }
    let pool = optional_name(new.pool.as_deref())?;
    let settings =
        MirrorSettings { rpo_seconds: new.rpo_seconds, keep: new.keep.unwrap_or(1), pool, notes: BTreeMap::new() };
    let wanted = match optional_name(new.group.as_deref())? {
        Some(group) => vec![(group, volumes)],
        None => volumes.into_iter().map(|volume| (volume.clone(), vec![volume])).collect(),
    };
    mirror::check_peer(&call.admin.control, &peer).await?;
    let work = async move |task: &Handle| enable(task, wanted, peer, settings).await;
    Ok(Created { id: tasks::start(&call, TaskAction::Enable, new.group.unwrap_or(subject), work).await? })
}

/// `wanted` has the name and the volumes of each mirror.
async fn enable(task: &Handle, wanted: Vec<(Name, Vec<Name>)>, peer: Name, settings: MirrorSettings) -> Outcome {
    let (total, mut created, mut failures) = (wanted.len(), Vec::new(), Vec::new());
    let failure = |name: &Name, why: String| format!("cannot mirror {name} to {peer}: {why}");
    for (name, volumes) in wanted {
        match mirror::enable(&task.control, name.clone(), volumes, peer.clone(), settings.clone()).await {
            Ok(mirror) => created.push(mirror),
            Err(error) => failures.push(failure(&name, one_line(&error))),
        }
    }
    let stage = mirror::acceptance(&task.control, &created, false).await.map_err(|error| one_line(&error))?;
    for ended in drive(task, created, stage).await? {
        failures.extend(ended.failure.map(|why| failure(&ended.mirror.name, why)));
    }
    tasks::summarize(total, failures, format!("mirroring to {peer} is enabled"))
}

/// Changes a mirror's settings, on the primary. A lower `keep` deletes the oldest points.
#[utoipa::path(put, path = "/mirrors/{id}", request_body = MirrorEdit, responses((status = 204)))]
pub async fn change_mirror(call: Call, Path(id): Path<String>, Body(new): Body<MirrorEdit>) -> Result<NoContent> {
    let pool = optional_name(new.pool.as_deref())?;
    change(&call, &id, Change::Settings { rpo_seconds: new.rpo_seconds, keep: new.keep, pool }).await
}

/// Stops taking points on the primary, until the mirror is resumed or its roles change.
#[utoipa::path(post, path = "/mirrors/{id}/pause", responses((status = 204)))]
pub async fn pause_mirror(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    change(&call, &id, Change::Pause).await
}

/// Resumes a paused mirror.
#[utoipa::path(post, path = "/mirrors/{id}/resume", responses((status = 204)))]
pub async fn resume_mirror(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    change(&call, &id, Change::Resume).await
}

async fn change(call: &Call, id: &str, change: Change) -> Result<NoContent> {
    let (found, _) = find(call, id).await?;
    mirror::change(&call.admin.control, &found, change).await?;
    call.admin.monitor.invalidate_schedules();
    Ok(NoContent)
}

/// Starts a task that compares the newest common point of both sides by checksums.
#[utoipa::path(post, path = "/mirrors/{id}/verify", responses((status = 201, body = Created)))]
pub async fn verify_mirror(call: Call, Path(id): Path<String>) -> Result<Created> {
    let (mirror, _) = find(&call, &id).await?;
    let subject = mirror.name.to_string();
    let work = async move |task: &Handle| verify(task, &mirror).await;
    Ok(Created { id: tasks::start(&call, TaskAction::Compare, subject, work).await? })
}

async fn verify(task: &Handle, mirror: &Mirror) -> Outcome {
    let comparison = ashlar_mirror::verify(&task.control, mirror, |done, total| task.set_bytes(done, total));
    let found = task.unless_cancelled(comparison).await?.map_err(|error| one_line(&error))?;
    match found.differing_bytes {
        0 => Ok(format!("both sides have the same {} of data", format_bytes(found.data_bytes))),
        bytes => Err(format!("the sides differ in up to {}; resync the replica with a full copy", format_bytes(bytes))),
    }
}
