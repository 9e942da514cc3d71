//! `ashlar config`: the settings of the whole cluster.

use crate::args::{ConfigCommand, SettingKey};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, to_value};
use ashlar_types::control::ControlRequest;
use ashlar_types::operations::Settings;
use clap::ValueEnum;
use clap::builder::PossibleValue;
use serde::Serialize;
use serde_json::Value;

#[derive(Serialize)]
struct Setting {
    key: String,
    value: Value,
    /// `cluster` if it was set with this command, otherwise `default`.
    source: &'static str,
    description: String,
}

impl Setting {
    fn text(&self) -> String {
        self.value.as_str().map_or_else(|| self.value.to_string(), str::to_owned)
    }
}

struct Values {
    in_force: Settings,
    set: Settings,
}

impl Values {
    async fn read(control: &Control) -> Result<Values, CliError> {
        let set = control.view().await?.layout.unwrap_or_default().operations.settings;
        Ok(Values { in_force: control.call(ControlRequest::SettingList).await?, set })
    }

    fn of(&self, key: SettingKey) -> Setting {
        let definition = definition(key);
        let key = definition.get_name();
        Setting {
            key: key.to_owned(),
            value: to_value(self.in_force)[key].take(),
            source: if to_value(self.set)[key].is_null() { "default" } else { "cluster" },
            description: definition.get_help().map(ToString::to_string).unwrap_or_default(),
        }
    }
}

fn definition(key: SettingKey) -> PossibleValue {
    key.to_possible_value().expect("no key is skipped")
}

pub async fn run(control: &Control, command: ConfigCommand) -> Result<Output, CliError> {
    match command {
        ConfigCommand::Get { key: None } => list(control).await,
        ConfigCommand::Get { key: Some(key) } => {
            let setting = Values::read(control).await?.of(key);
            Ok(Output::new(setting.text(), setting))
        }
        ConfigCommand::Set { key, value } => change(control, key, Some(value.trim())).await,
        ConfigCommand::Unset { key } => change(control, key, None).await,
    }
}

async fn list(control: &Control) -> Result<Output, CliError> {
    let values = Values::read(control).await?;
    let settings: Vec<Setting> = SettingKey::value_variants().iter().map(|key| values.of(*key)).collect();
    let mut table = Table::new(&["KEY", "VALUE", "SOURCE", "DESCRIPTION"]);
    for setting in &settings {
        table.row([setting.key.clone(), setting.text(), setting.source.to_owned(), setting.description.clone()]);
    }
    Ok(Output::new(table.render(), settings))
}

async fn change(control: &Control, key: SettingKey, value: Option<&str>) -> Result<Output, CliError> {
    let change = key.change(value).map_err(|form| CliError::Usage {
        what: format!("cannot set {} to {:?}: it takes {form}", definition(key).get_name(), value.unwrap_or_default()),
    })?;
    control.ask(ControlRequest::SettingSet { change }).await?;
    let setting = Values::read(control).await?.of(key);
    Ok(Output::new(format!("{} is now {}", setting.key, setting.text()), setting))
}
