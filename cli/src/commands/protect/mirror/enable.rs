//! `ashlar mirror enable`, `add`, `set`, `pause` and `resume`.

use super::report::Report;
use super::runner::Runner;
use super::select;
use super::status::MirrorJson;
use crate::args::{MirrorEnableArgs, MirrorSelection};
use crate::commands::protect::{mirrored, volume_group};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_protect::mirror::{self as procedures, Change};
use ashlar_types::error_text::one_line;
use ashlar_types::mirror::{MirrorQuery, MirrorRole, MirrorSettings};
use ashlar_types::{Name, format_duration};
use std::collections::BTreeMap;
use std::time::Duration;

pub async fn run(control: &Control, args: MirrorEnableArgs) -> Result<Output, CliError> {
    let MirrorEnableArgs { volume, group, volumes, peer, rpo, keep, pool, wait, stall } = args;
    procedures::check_peer(control.client(), &peer).await?;
    let volumes = match &group {
        Some(group) => volume_group::members(control, group, &volumes).await?,
        None => volume.iter().cloned().collect(),
    };
    let name = group.or(volume).expect("the parser requires one of them");
    let settings = MirrorSettings { rpo_seconds: rpo, keep, pool, notes: BTreeMap::new() };
    let created = vec![procedures::enable(control, name.clone(), volumes, peer.clone(), settings).await?];
    let runner = Runner { control, command: "enable", timeout: Duration::from_secs(stall.timeout) };
    let (id, stage) = (created[0].id, procedures::acceptance(control, &created, wait).await?);
    if let Some(why) = runner.run(created, stage).await?.pop().and_then(|task| task.failure) {
        return Err(CliError::Precondition { what: format!("cannot mirror {name} to {peer}: {why}") });
    }

    let list = mirrored::list(control, MirrorQuery { id: Some(id), ..MirrorQuery::default() }).await?;
    let mirror = select::named(&list, &name)?;
    let copy = match mirror.peer_state() {
        Some(state) if !state.points.is_empty() => "is complete".to_owned(),
        Some(state) if state.incoming_bytes.is_some() => format!("has started; see `ashlar mirror status {name}`"),
        _ => {
            format!("is queued, so {peer} has not checked the name and the pool yet; see `ashlar mirror status {name}`")
        }
    };
    let text = format!("{name} is mirrored to {peer} with an RPO of {}; the first copy {copy}", format_duration(rpo));
    Ok(Output::new(text, MirrorJson::new(mirror, &list)))
}

pub async fn add(control: &Control, name: Name, volume: Name) -> Result<Output, CliError> {
    let list = mirrored::list(control, MirrorQuery { name: Some(name.clone()), ..MirrorQuery::default() }).await?;
    let list = procedures::add(control.client(), select::named(&list, &name)?, volume.clone()).await?;
    let mirror = select::named(&list, &name)?;
    let name = &mirror.name;
    let text = format!(
        "volume {volume} added to mirror {name}; it is protected once `ashlar mirror sync {name}` has succeeded"
    );
    Ok(Output::new(text, MirrorJson::new(mirror, &list)))
}

pub async fn set(control: &Control, selection: &MirrorSelection, change: Change) -> Result<Output, CliError> {
    let mirrors = select::mirrors(control, selection, |role| role == MirrorRole::Primary).await?;
    let mut report = Report::default();
    for mirror in &mirrors {
        let name = &mirror.name;
        match procedures::change(control, mirror, change.clone()).await {
            Ok(list) => {
                let changed = list.mirrors.first().unwrap_or(mirror);
                let MirrorSettings { rpo_seconds, keep, .. } = changed.settings;
                report.line(match change {
                    Change::Settings { .. } => {
                        format!("mirror {name} changed: RPO {}, keep {keep}", format_duration(rpo_seconds))
                    }
                    Change::Pause => format!("mirror {name} paused; a failover would lose the writes from now on"),
                    Change::Resume => format!("mirror {name} resumed"),
                });
                report.result(name, MirrorJson::new(changed, &list), None);
            }
            Err(error) => report.result(name, (), Some(one_line(&error))),
        }
    }
    Ok(report.finish())
}
