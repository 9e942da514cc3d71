//! What a certificate says of its holder, as the URI `ashlar://CLUSTER/ROLE/NAME/GENERATION` among its subject alternative names.

use ashlar_types::{ClusterId, Name};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Mds,
    Osd,
    Gateway,
    Api,
    Admin,
}

impl Role {
    pub const ALL: [Role; 5] = [Role::Mds, Role::Osd, Role::Gateway, Role::Api, Role::Admin];

    pub fn word(self) -> &'static str {
        match self {
            Role::Mds => "mds",
            Role::Osd => "osd",
            Role::Gateway => "gateway",
            Role::Api => "api",
            Role::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

impl FromStr for Role {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Role, &'static str> {
        Role::ALL.into_iter().find(|role| role.word() == text).ok_or("the roles are mds, osd, gateway, api and admin")
    }
}

/// Shown as `ROLE:NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster: ClusterId,
    pub role: Role,
    /// Of the host: all its OSDs share one certificate, and its gateway has this name.
    pub name: Name,
    /// How often this name had been revoked when it joined. Renewals keep it.
    pub generation: u64,
}

impl Identity {
    /// Of a name that was never revoked.
    pub fn new(cluster: ClusterId, role: Role, name: Name) -> Identity {
        Identity { cluster, role, name, generation: 0 }
    }

    pub(crate) fn to_uri(&self) -> String {
        format!("ashlar://{}/{}/{}/{}", self.cluster, self.role, self.name, self.generation)
    }

    pub(crate) fn from_uri(uri: &str) -> Option<Identity> {
        let mut parts = uri.strip_prefix("ashlar://")?.split('/');
        let identity = Identity {
            cluster: parts.next()?.parse().ok()?,
            role: parts.next()?.parse().ok()?,
            name: parts.next()?.parse().ok()?,
            generation: parts.next()?.parse().ok()?,
        };
        (identity.to_uri() == uri).then_some(identity)
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.role, self.name)
    }
}
