//! What the `/action` routes share. The only key of a body names the action, and its value has the arguments.

use super::body::refusal;
use crate::core::Fault;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The action's name and what it takes.
pub(super) fn single(body: Map<String, Value>) -> Result<(String, Value), Fault> {
    let mut actions = body.into_iter();
    match (actions.next(), actions.next()) {
        (Some(action), None) => Ok(action),
        _ => Err(Fault::bad_request("Malformed request body: it must contain exactly one action.")),
    }
}

pub(super) fn read<T: DeserializeOwned>(content: Value) -> Result<T, Fault> {
    serde_path_to_error::deserialize(content).map_err(refusal)
}

pub(super) fn no_such_action(name: &str) -> Fault {
    Fault::bad_request(format!("There is no such action: {name:.100}."))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ResetStatus {
    pub status: String,
}
