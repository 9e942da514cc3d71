//! The `[mirror]` table of the API's configuration.

use ashlar_mirror_link::check_endpoint;
use ashlar_trust::hosts::host_name;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorConfig {
    /// `IP:PORT` on which peers connect.
    pub listen: SocketAddr,
    /// `HOST:PORT` that new peers are given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
}

impl MirrorConfig {
    pub const PORT_DEFAULT: u16 = 7380;

    /// Returns `advertise` or its default.
    pub fn address(&self) -> String {
        match &self.advertise {
            Some(address) => address.clone(),
            None if self.listen.ip().is_unspecified() => format!("{}:{}", host_name(), self.listen.port()),
            None => self.listen.to_string(),
        }
    }

    pub(super) fn check(&self, api: SocketAddr) -> Result<(), String> {
        if self.listen.port() == 0 || self.listen == api {
            return Err("mirror.listen: needs a fixed port of its own, such as 7380".into());
        }
        self.advertise.as_deref().map_or(Ok(()), check_endpoint).map_err(|error| format!("mirror.advertise: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(table: &str) -> Result<String, String> {
        let config: MirrorConfig = toml::from_str(table).expect("a valid table");
        config.check(([10, 0, 0, 1], 8776).into()).map(|()| config.address())
    }

    #[test]
    fn peers_get_an_address_that_they_can_dial() {
        assert_eq!(address("listen = '10.0.0.1:1'"), Ok("10.0.0.1:1".into()));
        assert_eq!(address("listen = '[::]:1'"), Ok(format!("{}:1", host_name())));
        assert_eq!(address("listen = '[::]:1'\nadvertise = 'dr:2'"), Ok("dr:2".into()));
        for (table, field) in [
            ("listen = '[::]:1'\nadvertise = 'dr'", "mirror.advertise:"),
            ("listen = '10.0.0.1:0'", "mirror.listen:"),
            ("listen = '10.0.0.1:8776'", "mirror.listen:"),
        ] {
            assert!(address(table).expect_err(table).starts_with(field), "{table}");
        }
    }
}
