//! `ashlar volume flatten`.

use super::{describe_origin, volume_json};
use crate::args::FlattenArgs;
use crate::commands::job;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_types::control::ControlRequest;

pub async fn run(control: &Control, args: FlattenArgs) -> Result<Output, CliError> {
    let FlattenArgs { name, job: how } = args;
    let before = control.volume(name.clone()).await?;
    let begun = job::ask(control, ControlRequest::VolumeFlatten { name: name.clone(), rate: how.rate }).await?;
    if how.no_wait {
        job::attend(control, begun.clone(), how).await?;
        return Ok(Output::new(format!("volume {name} is being flattened by {}", begun.id), job::job_json(&begun)));
    }
    let id = begun.id;
    job::attend(control, begun, how).await?;
    let volume = control.volume(name.clone()).await?;
    if volume.stable_id() != before.stable_id() || volume.origin.is_some() {
        return Err(CliError::JobGivenUp { job: id, volume: name });
    }
    let stood_on =
        before.origin.as_deref().map_or_else(String::new, |origin| format!(" of {}", describe_origin(origin)));
    Ok(Output::new(format!("volume {name} is flattened and is no longer a clone{stood_on}"), volume_json(&volume)))
}
