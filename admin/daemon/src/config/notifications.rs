//! The table `[notifications]` of the API's configuration. docs/openstack/telemetry.md describes its keys.

use ashlar_types::check_address;
use ashlar_volume_api::broker::{QueueType, RabbitOptions};
use ashlar_volume_api::core::notification::Settings;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// A third of what the metadata service allows for all of the API's records.
const BACKLOG_MIB_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NotificationsConfig {
    pub hosts: Vec<String>,
    pub username: String,
    pub password_file: PathBuf,
    pub virtual_host: String,
    pub tls: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    pub exchange: String,
    pub topics: Vec<String>,
    pub queue_type: QueueType,
    #[serde(deserialize_with = "ashlar_types::deserialize_seconds")]
    pub audit_seconds: u32,
    pub backlog_mib_max: usize,
}

impl Default for NotificationsConfig {
    fn default() -> NotificationsConfig {
        NotificationsConfig {
            hosts: Vec::new(),
            username: String::new(),
            password_file: PathBuf::new(),
            virtual_host: "/".to_owned(),
            tls: false,
            ca_file: None,
            exchange: "openstack".to_owned(),
            topics: vec!["notifications".to_owned()],
            queue_type: QueueType::default(),
            audit_seconds: 3600,
            backlog_mib_max: 32,
        }
    }
}

impl NotificationsConfig {
    pub fn settings(&self) -> Settings {
        Settings { backlog_bytes_max: self.backlog_mib_max << 20, audit_seconds: self.audit_seconds }
    }

    pub fn broker_options(&self) -> RabbitOptions {
        let NotificationsConfig { hosts, username, virtual_host, exchange, topics, queue_type, .. } = self.clone();
        RabbitOptions { hosts, username, virtual_host, exchange, topics, queue_type }
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let require = |holds: bool, rule: &str| if holds { Ok(()) } else { Err(format!("notifications.{rule}")) };
        require(!self.hosts.is_empty(), "hosts: must list at least one address")?;
        // The next check would print the password of a pasted `transport_url`.
        require(!self.hosts.iter().any(|host| host.contains(['@', '/'])), "hosts: must be HOST:PORT, not a URL")?;
        self.hosts.iter().try_for_each(|host| check_address("notifications.hosts", host))?;
        let names = [("username", &self.username), ("virtual_host", &self.virtual_host), ("exchange", &self.exchange)];
        for (key, name) in names.into_iter().chain(self.topics.iter().map(|topic| ("topics", topic))) {
            let max = RabbitOptions::NAME_BYTES_MAX;
            require((1..=max).contains(&name.len()), &format!("{key}: needs a name of 1 to {max} bytes"))?;
        }
        require(!self.topics.is_empty(), "topics: must list at least one topic")?;
        require(BTreeSet::from_iter(&self.topics).len() == self.topics.len(), "topics: lists a topic twice")?;
        require(self.password_file.is_absolute(), "password_file: must be set to an absolute path")?;
        require(self.ca_file.as_ref().is_none_or(|path| path.is_absolute()), "ca_file: is not an absolute path")?;
        require(self.tls || self.ca_file.is_none(), "ca_file: requires tls = true")?;
        let is_bounded = (1..=BACKLOG_MIB_MAX).contains(&self.backlog_mib_max);
        require(is_bounded, &format!("backlog_mib_max: must be 1 to {BACKLOG_MIB_MAX}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANUAL: &str = include_str!("../../../../docs/openstack/telemetry.md");

    /// The manual's example with one more line.
    fn example(line: &str) -> NotificationsConfig {
        let (_, rest) = MANUAL.split_once("```toml\n[notifications]\n").expect("an example");
        let mut table: toml::Table = rest.split_once("```").expect("its end").0.parse().expect("TOML");
        table.extend(line.parse::<toml::Table>().expect("TOML"));
        table.try_into().expect("known keys")
    }

    #[test]
    fn every_key_is_documented() {
        for key in toml::Table::try_from(example("ca_file = '/ca'")).expect("a table").keys() {
            assert!(MANUAL.contains(&format!("\n| `{key}` |")), "{key}");
        }
    }

    #[test]
    fn mistakes_are_named_by_key() {
        assert_eq!(example("").check(), Ok(()));
        for line in [
            "hosts = []",
            "hosts = ['rabbit']",
            "hosts = ['rabbit://user:secret@rabbit:5672']",
            "username = ''",
            "password_file = 'password'",
            &format!("exchange = '{}'", "x".repeat(251)),
            "topics = []",
            "topics = ['a', 'a']",
            "ca_file = '/ca'",
            "backlog_mib_max = 0",
            "backlog_mib_max = 65",
        ] {
            let (error, key) = (example(line).check().expect_err(line), line.split(' ').next().expect("a key"));
            assert!(error.starts_with(&format!("notifications.{key}:")) && !error.contains("secret"), "{error}");
        }
    }
}
