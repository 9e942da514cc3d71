//! `ashlar mirror enable` and `set`.

use super::report::Report;
use super::runner::Runner;
use super::select;
use super::status::{MirrorJson, span};
use crate::args::MirrorEnableArgs;
use crate::commands::{mirrored, upgrade, volume_group};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_mirror::{now_ms, random_id};
use ashlar_mirror_core::procedure::Stage;
use ashlar_mirror_link::{LinkError, peers};
use ashlar_types::Level;
use ashlar_types::mirror::{
    Mirror, MirrorAction, MirrorChange, MirrorId, MirrorList, MirrorQuery, MirrorSettings, MirrorState,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// The peer checks a new replica only when its first copy gets its turn, which can take hours.
const QUEUE_MS: u64 = 5000;

pub async fn run(control: &Control, args: MirrorEnableArgs) -> Result<Output, CliError> {
    let MirrorEnableArgs { volume, group, volumes, peer, rpo, keep, pool, wait, stall } = args;
    if upgrade::level(control).await? < Level::FIVE {
        let what = "mirroring requires level 5; upgrade all daemons, and run `ashlar upgrade finish`".to_owned();
        return Err(CliError::Precondition { what });
    }
    if !peers(control.client()).await?.iter().any(|known| known.name == peer) {
        return Err(LinkError::UnknownPeer(peer).into());
    }
    let volumes = match &group {
        Some(group) => volume_group::members(control, group, &volumes).await?,
        None => volume.iter().cloned().collect(),
    };
    for volume in &volumes {
        // Nothing would mark the replica as incomplete.
        if ashlar_backup::is_being_restored(&control.volume(volume.clone()).await?) {
            let what = format!("cannot mirror volume {volume}: it holds an unfinished restore");
            return Err(CliError::Precondition { what });
        }
    }
    let name = group.or(volume).expect("the parser requires one of them");
    let others = mirrored::list(control, MirrorQuery { peer: Some(peer.clone()), ..MirrorQuery::default() }).await?;
    let may_queue = others.mirrors.iter().any(|other| other.state() == MirrorState::FirstCopy);

    let settings = MirrorSettings { rpo_seconds: rpo, keep, pool, notes: BTreeMap::new() };
    let (id, action) = (MirrorId(random_id()), MirrorAction::Enable { peer: peer.clone(), volumes, settings });
    let enable = MirrorChange { id, name: name.clone(), expected: None, at: now_ms(), action };
    let created: MirrorList = control.call(enable.into()).await?;
    let runner = Runner { control, command: "enable", timeout: Duration::from_secs(stall.timeout) };
    let stage = Stage::Accept { queued_at: (may_queue && !wait).then(|| now_ms() + QUEUE_MS), wait };
    if let Some(why) = runner.run(created.mirrors, stage).await?.pop().and_then(|task| task.failure) {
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
    let text = format!("{name} is mirrored to {peer} with an RPO of {}; the first copy {copy}", span(rpo));
    Ok(Output::new(text, MirrorJson::new(mirror, &list)))
}

pub async fn set(control: &Control, mirrors: Vec<Mirror>, action: MirrorAction) -> Output {
    let mut report = Report::default();
    for mirror in &mirrors {
        let name = &mirror.name;
        let has_replica =
            mirror.peer_state().is_some_and(|peer| !peer.points.is_empty() || peer.incoming_bytes.is_some());
        if has_replica && matches!(action, MirrorAction::Set { pool: Some(_), .. }) {
            let why = "its replica exists already; disable the mirror and enable it again";
            report.result(name, (), Some(format!("cannot change the pool of mirror {name}: {why}")));
            continue;
        }
        match control.call::<MirrorList>(mirror.change(now_ms(), action.clone()).into()).await {
            Ok(list) => {
                let changed = list.mirrors.first().unwrap_or(mirror);
                let MirrorSettings { rpo_seconds, keep, .. } = changed.settings;
                report.line(format!("mirror {name} changed: RPO {}, keep {keep}", span(rpo_seconds)));
                report.result(name, MirrorJson::new(changed, &list), None);
            }
            Err(error) => report.result(name, (), Some(error.one_line())),
        }
    }
    report.finish()
}
