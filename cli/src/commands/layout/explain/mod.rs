//! `ashlar explain`: who has what, why, and where it would go.

mod osd;
mod pg;
mod volume;

use crate::args::ExplainCommand;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;

pub async fn run(control: &Control, command: ExplainCommand) -> Result<Output, CliError> {
    match command {
        ExplainCommand::Pg { pg } => pg::explain(control, pg).await,
        ExplainCommand::Osd { id } => osd::explain(control, id).await,
        ExplainCommand::Volume { name } => volume::explain(control, name).await,
    }
}
