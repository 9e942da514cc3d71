//! `ashlar pool delete`.

use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, to_value};
use ashlar_types::Name;
use serde::Serialize;

#[derive(Serialize)]
struct Deleted {
    name: Name,
    deleted: bool,
}

pub async fn run(control: &Control, name: Name) -> Result<Output, CliError> {
    ashlar_volume_api::service::delete_pool(control, &name).await?;
    Ok(Output::new(format!("pool {name} deleted"), to_value(Deleted { name, deleted: true })))
}
