//! The names for sentences about events and audit entries.

use crate::control::Control;
use crate::error::CliError;
use ashlar_display::log::Filter;
use ashlar_display::names::{Kind, Names, Object};
use ashlar_volume_api::core::Document;
use ashlar_volume_api::core::identity::Role;
use ashlar_wire_control::ControlClientError;

/// Returns all names if the filter searches them. Otherwise the caller fetches those of the entries that it shows.
pub async fn for_search(control: &Control, filter: &Filter) -> Result<Names, CliError> {
    let mut names = Names::default();
    Role::built_in().iter().for_each(|role| names.insert(Object::new(Kind::Role, &role.id, Some(&role.name))));
    if filter.needs_names() {
        match names.fetch_all(control, &Kind::ALL).await {
            Ok(()) | Err(ControlClientError::Denied { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(names)
}

/// A sentence has short ids in place of the names that cannot be read.
pub async fn fetch(control: &Control, names: &mut Names, texts: impl Iterator<Item = String>) {
    let _ = names.fetch(control, &texts.collect::<Vec<_>>().join("\n")).await;
}
