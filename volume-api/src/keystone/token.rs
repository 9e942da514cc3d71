//! What Keystone says of a token: the part that matters here.

use crate::core::Caller;
use crate::core::access_rule::AccessRule;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use std::time::Duration;

#[derive(Debug, Deserialize)]
pub(super) struct Wrapped {
    pub token: Token,
}

#[derive(Debug, Deserialize)]
pub(super) struct Token {
    user: Thing,
    project: Option<Thing>,
    domain: Option<Thing>,
    /// Present in tokens of the whole system.
    system: Option<serde_json::Value>,
    #[serde(default)]
    roles: Vec<Role>,
    #[serde(deserialize_with = "time")]
    expires_at: jiff::Timestamp,
    application_credential: Option<ApplicationCredential>,
}

#[derive(Debug, Deserialize)]
struct ApplicationCredential {
    access_rules: Option<Vec<AccessRule>>,
}

fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<jiff::Timestamp, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
}

#[derive(Debug, Deserialize)]
struct Thing {
    id: String,
    name: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Role {
    name: String,
}

impl Token {
    /// Until it ends. `None`: it has ended.
    pub fn left(&self) -> Option<Duration> {
        Duration::try_from(self.expires_at.duration_since(jiff::Timestamp::now())).ok()
    }

    pub fn caller(self) -> Caller {
        // Who administers a domain's users has nothing to say about volumes, which belong to projects.
        let roles = if self.domain.is_some() { Vec::new() } else { self.roles };
        Caller {
            user_id: self.user.id,
            user_name: self.user.name.unwrap_or_default(),
            project_name: self.project.as_ref().and_then(|project| project.name.clone()),
            project_id: self.project.map(|project| project.id).unwrap_or_default(),
            roles: roles.into_iter().map(|role| role.name).collect(),
            is_system: self.system.is_some(),
            has_service_token: false,
            access_rules: self.application_credential.and_then(|credential| credential.access_rules),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn token(scope: &str, value: serde_json::Value) -> Token {
        let mut token = json!({
            "user": { "id": "u", "name": "n", "domain": { "id": "default", "name": "Default" } },
            "roles": [{ "id": "r", "name": "admin" }],
            "expires_at": "2000-01-01T00:00:00.000000Z",
            "methods": ["password"],
        });
        token[scope] = value;
        serde_json::from_value(token).expect("a token")
    }

    #[test]
    fn the_scope_of_a_token_decides_what_its_roles_are_good_for() {
        let project = token("project", json!({ "id": "p", "name": "x" })).caller();
        assert_eq!((project.project_id.as_str(), project.is_admin(), project.is_system), ("p", true, false));
        let system = token("system", json!({ "all": true })).caller();
        assert_eq!((system.project_id.as_str(), system.is_admin(), system.is_system), ("", true, true));
        let domain = token("domain", json!({ "id": "default" })).caller();
        assert_eq!((domain.project_id.as_str(), domain.is_admin(), domain.is_system), ("", false, false));
    }

    #[test]
    fn a_token_that_has_ended_has_nothing_left() {
        assert_eq!(token("project", json!({ "id": "p" })).left(), None);
    }
}
