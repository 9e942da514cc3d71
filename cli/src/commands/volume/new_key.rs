//! `ashlar volume encrypt` and `volume rekey`: a move within the volume's pool, which then wipes what it leaves behind.

use super::{volume_json, wipe};
use crate::args::NewKeyArgs;
use crate::commands::job;
use crate::commands::security::key;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_types::control::{ControlRequest, Provision};
use ashlar_types::wipe::WipeState;

pub async fn encrypt(control: &Control, args: NewKeyArgs) -> Result<Output, CliError> {
    let volume = control.volume(args.name.clone()).await?;
    // A repeated command waits for the job that the first one has begun.
    if volume.properties.encrypted && job::of_volume(control, volume.id).await?.is_none() {
        if volume.origin.is_some() {
            note(&format!(
                "warning: volume {0} is a linked clone, and the data of its parent may be plain; `ashlar volume \
                 flatten {0}` gives it an encrypted copy",
                volume.name
            ));
        }
        let text =
            format!("volume {0} is already encrypted; `ashlar volume rekey {0}` gives it a new key", volume.name);
        return Ok(Output::new(text, volume_json(&volume)));
    }
    run(control, args, "is encrypted").await
}

pub async fn rekey(control: &Control, args: NewKeyArgs) -> Result<Output, CliError> {
    let name = &args.name;
    if !control.volume(name.clone()).await?.properties.encrypted {
        let what = format!("volume {name} is not encrypted; run `ashlar volume encrypt {name}`");
        return Err(CliError::Precondition { what });
    }
    run(control, args, "has a new key").await
}

async fn run(control: &Control, NewKeyArgs { name, job: how }: NewKeyArgs, result: &str) -> Result<Output, CliError> {
    let before = control.volume(name.clone()).await?;
    let pool = before.pool_name.clone();
    let request =
        ControlRequest::VolumeMigrate { name: name.clone(), pool: pool.clone(), provision: None, rate: how.rate };
    let begun = job::ask(control, request.encrypted_if(true)).await?;
    key::tell_what_to_back_up(control).await;
    if before.clones > 0 {
        note(&format!(
            "warning: clones of volume {name}: {}; its old data stays as it is until they are flattened or deleted",
            before.clones
        ));
    }
    let parent = before.origin.as_deref().filter(|origin| !origin.deleted && !before.properties.encrypted);
    if let Some(parent) = parent {
        note(&format!(
            "warning: volume {name} is a clone, and its parent {} keeps the data that they share",
            parent.volume_name
        ));
    }
    job::attend(control, begun.clone(), how).await?;
    if how.no_wait {
        return Ok(Output::new(format!("volume {name} is getting a new key by {}", begun.id), job::job_json(&begun)));
    }
    let volume = control.volume(name.clone()).await?;
    // The job that was found may have passed its cutover.
    let has_moved = volume.id != before.id || before.origin.is_some() && before.has_moved();
    if volume.stable_id() != before.stable_id() || !has_moved || !volume.properties.encrypted || volume.origin.is_some()
    {
        return Err(CliError::Precondition { what: format!("{} was cancelled; volume {name} is as it was", begun.id) });
    }
    if volume.provision == Provision::Thin && before.provision != Provision::Thin {
        return Err(CliError::MigratedThin { volume: name, pool });
    }
    let volume = job::zeroed(control, volume, how).await?;
    let mut wipes = wipe::list(control).await?;
    let former = before.origin.as_ref().filter(|_| volume.id == before.id).map_or(before.id, |it| it.base.volume);
    if wipes.iter().all(|it| it.volume != former) {
        let what = format!(
            "{} was already migrating volume {name}, and has not wiped its old data; run `ashlar volume rekey {name}`",
            begun.id
        );
        return Err(CliError::Precondition { what });
    }
    wipes.retain(|it| it.volume == former || it.volume_name == name && it.state != WipeState::Done);
    let wipes = wipe::attend(control, wipes).await?;
    let failure = wipes.iter().find_map(ashlar_health::unverified_wipe).map(|problem| problem.what);
    let old_data = match wipes.iter().all(|it| it.state == WipeState::Done) {
        true if parent.is_some() => "its old data is wiped, except what its parent has",
        true => "its old data is wiped",
        false => "its old data will be wiped when no clone needs it; see `ashlar wipe list`",
    };
    Ok(Output::new(format!("volume {name} {result}; {old_data}"), volume_json(&volume)).failed(failure))
}
