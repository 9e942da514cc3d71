//! `ashlar mirror test-failover`: creates and deletes writable clones of one point.

use super::report::Report;
use crate::args::TestFailoverArgs;
use crate::commands::time::utc;
use crate::commands::{mirrored, snapshot};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_trust::unix_now;
use ashlar_types::Name;
use ashlar_types::control::{ControlRequest, PropertyChange, VolumeInfo, VolumeState};
use ashlar_types::mirror::{Member, Mirror, MirrorRole, PointId};
use ashlar_wire_control::if_found;
use serde::Serialize;

/// Marks the clones that a clean-up may delete. Its value is the mirror's id.
const LABEL: &str = "ashlar/test-failover";

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum TestJson {
    Created { point: String, taken_at: u64, clones: Vec<Name> },
    Deleted { deleted: Vec<Name> },
}

pub async fn run(control: &Control, mirrors: Vec<Mirror>, args: &TestFailoverArgs) -> Output {
    let mut report = Report::default();
    let join = |names: &[Name]| names.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
    for mirror in &mirrors {
        let name = &mirror.name;
        let (verb, done) = match args.clean_up {
            true => ("clean up the test of", clean_up(control, mirror, &args.suffix).await),
            false => ("test", create(control, mirror, &args.suffix, args.point).await),
        };
        match &done {
            Ok(TestJson::Created { point, taken_at, clones }) => {
                report.line(format!("mirror {name}: point {point} of {} cloned to {}", utc(*taken_at), join(clones)));
            }
            Ok(TestJson::Deleted { deleted }) if deleted.is_empty() => {
                report.line(format!("mirror {name} has no clones with the suffix {}", args.suffix));
            }
            Ok(TestJson::Deleted { deleted }) => report.line(format!("mirror {name}: {} deleted", join(deleted))),
            Err(_) => {}
        }
        let error = done.as_ref().err().map(|error| format!("cannot {verb} mirror {name}: {}", error.one_line()));
        report.result(name, done.ok(), error);
    }
    report.finish()
}

async fn create(
    control: &Control,
    mirror: &Mirror,
    suffix: &Name,
    point: Option<PointId>,
) -> Result<TestJson, CliError> {
    if matches!(mirror.role, MirrorRole::Primary | MirrorRole::Ended) {
        return Err(refusal(format!("this side is not the replica; run the test on {}", mirror.peer)));
    }
    mirrored::point_of(mirror, point).map_err(refusal)?;
    let names: Vec<Name> = mirror.members.iter().map(|member| clone_name(member, suffix)).collect::<Result<_, _>>()?;
    for name in &names {
        if existing(control, name).await?.is_some() {
            return Err(refusal(format!("volume {name} exists already; use --clean-up first, or another --suffix")));
        }
    }
    let point = mirrored::hold(control, mirror, point).await?;
    let mut clones = Vec::new();
    let cloning = async {
        for (member, name) in mirror.members.iter().zip(names) {
            let source = point.id.disk(&member.name);
            control.ask(ControlRequest::VolumeClone { source, names: vec![name.clone()], pool: None }).await?;
            clones.push(name.clone());
            let label = PropertyChange::SetLabel { key: LABEL.to_owned(), value: mirror.id.to_string() };
            control.ask(ControlRequest::VolumeUpdate { name, changes: vec![label] }).await?;
        }
        Ok(())
    };
    let Err(source) = cloning.await else {
        return Ok(TestJson::Created { point: point.id.to_string(), taken_at: point.taken_at / 1000, clones });
    };
    let mut left = Vec::new();
    for name in clones {
        if control.ask(ControlRequest::VolumeDelete { name: name.clone(), with_snapshots: false }).await.is_err() {
            left.push(name.to_string());
        }
    }
    Err(CliError::NotCloned { left, source: Box::new(source) })
}

/// Checks all clones before it deletes any, so that a running test keeps its whole group.
async fn clean_up(control: &Control, mirror: &Mirror, suffix: &Name) -> Result<TestJson, CliError> {
    let mut deleted = Vec::new();
    for member in &mirror.members {
        let name = clone_name(member, suffix)?;
        let Some(volume) = existing(control, &name).await? else { continue };
        let why = if volume.properties.labels.get(LABEL) != Some(&mirror.id.to_string()) {
            "was not created by a test of this mirror"
        } else if !volume.attachments.is_empty() {
            "is attached; detach it first"
        } else if volume.origin.is_none() || volume.owner.is_some() {
            "has been flattened or given to a tenant; delete or rename it yourself"
        } else if !snapshot::list(control, Some(name.clone())).await?.is_empty() {
            &format!("has snapshots; delete it with `ashlar volume delete {name} --snapshots`, and repeat the clean-up")
        } else {
            deleted.push(name);
            continue;
        };
        return Err(refusal(format!("volume {name} {why}")));
    }
    for name in deleted.iter().cloned() {
        control
            .ask(ControlRequest::VolumeToBin { name, with_snapshots: false, retention: None, at: unix_now() })
            .await?;
    }
    Ok(TestJson::Deleted { deleted })
}

fn clone_name(member: &Member, suffix: &Name) -> Result<Name, CliError> {
    let name = format!("{}-{suffix}", member.name);
    Name::new(&name).map_err(|error| refusal(format!("{name} is not a valid name: {error}; use a shorter --suffix")))
}

async fn existing(control: &Control, name: &Name) -> Result<Option<VolumeInfo>, CliError> {
    Ok(if_found(ashlar_ops::volume(control, name).await)?.filter(|volume| volume.state != VolumeState::Deleting))
}

fn refusal(what: String) -> CliError {
    CliError::Precondition { what }
}
