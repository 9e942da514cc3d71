//! The built-in identity service: domains, projects, users, roles, and who has which role where. As Keystone's, in records.
//! I1: a name is unique within its domain (projects, users), or among its kind (domains, roles).
//! I2: what a token allows is computed from these documents each time it is used: a role that is taken away, a disabled user, project or
//! domain, a changed password and a deleted application credential end it at once, at every instance.
//! What keeps the cluster's administrators apart is in offices.rs.

pub mod access;
pub mod admins;
pub mod begin;
pub mod change;
pub mod issuers;
pub mod offices;
pub mod provider;
pub mod terminal;
#[cfg(test)]
mod testing;
pub mod token;
pub mod totp;

use super::access_rule::AccessRule;
use super::{Document, State, Time};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub const DEFAULT_DOMAIN: &str = "default";
/// Of this API's own endpoints.
pub const DEFAULT_REGION: &str = "RegionOne";
/// The role that may do everything (admins.rs), and the name of the first user and project.
pub const ADMIN: &str = "admin";

/// Attributes that clients give and nobody here interprets, as `email`.
pub type Extra = Map<String, Value>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Domain {
    pub id: String,
    pub name: String,
    pub description: String,
    pub enabled: bool,
    #[serde(default)]
    pub extra: Extra,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Project {
    pub id: String,
    pub domain_id: String,
    pub name: String,
    pub description: String,
    pub enabled: bool,
    #[serde(default)]
    pub extra: Extra,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct User {
    pub id: String,
    pub domain_id: String,
    pub name: String,
    pub enabled: bool,
    /// A hash from `ashlar_trust::password`. `None`: he can't sign in by one.
    pub password: Option<String>,
    #[serde(default)]
    pub default_project_id: Option<String>,
    /// His older tokens have ended.
    pub tokens_from: Time,
    /// After too many wrong passwords, or for ever with a second factor. Use [`totp::is_locked`] and [`totp::set_lock`].
    #[serde(default)]
    pub locked_until: Option<Time>,
    #[serde(default)]
    pub extra: Extra,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Role {
    pub id: String,
    pub name: String,
    pub description: Option<String>,
    #[serde(default)]
    pub extra: Extra,
}

/// Where a role holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    Unscoped,
    Project(String),
    Domain(String),
    System,
}

impl Scope {
    fn word(&self) -> String {
        match self {
            Scope::Unscoped => "unscoped".to_owned(),
            Scope::Project(id) => format!("project.{id}"),
            Scope::Domain(id) => format!("domain.{id}"),
            Scope::System => "system".to_owned(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    id: String,
    pub user_id: String,
    pub role_id: String,
    pub scope: Scope,
}

impl Assignment {
    pub fn new(user_id: &str, role_id: &str, scope: Scope) -> Assignment {
        let id = format!("{user_id}.{role_id}.{}", scope.word());
        Assignment { id, user_id: user_id.to_owned(), role_id: role_id.to_owned(), scope }
    }
}

/// Signs in for its user, in one project, with some of his roles there.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ApplicationCredential {
    pub id: String,
    pub user_id: String,
    pub project_id: String,
    pub name: String,
    pub description: Option<String>,
    /// A hash from `ashlar_trust::password`.
    pub secret: String,
    pub role_ids: Vec<String>,
    pub expires_at: Option<Time>,
    /// It may make further ones.
    pub unrestricted: bool,
    /// `None`: its tokens may send any request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_rules: Option<Vec<AccessRule>>,
}

/// What another service is reached at, for the catalog. This API's own entries need none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CatalogService {
    pub id: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub name: String,
    pub description: String,
    pub enabled: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Endpoint {
    pub id: String,
    pub service_id: String,
    /// `public`, `internal` or `admin`.
    pub interface: String,
    pub region_id: Option<String>,
    /// `%(project_id)s` and `$(project_id)s` stand for the token's project.
    pub url: String,
    pub enabled: bool,
}

/// Where endpoints are. Its id is its name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Region {
    pub id: String,
    pub description: String,
}

macro_rules! documents {
    ($($kind:ident $key:literal $name:literal $parent:expr;)*) => {
        $(impl Document for $kind {
            const KIND: &'static str = $key;
            const NAME: &'static str = $name;
            fn id(&self) -> &str {
                &self.id
            }
            fn parent(&self) -> Option<&str> {
                let parent: fn(&Self) -> Option<&str> = $parent;
                parent(self)
            }
        })*

        /// For core/mod.rs.
        pub(super) fn register(state: &mut State) {
            $(state.knows::<$kind>();)*
            state.knows::<Role>();
            state.knows::<admins::Confinement>();
            state.knows::<admins::Widened>();
            state.knows::<token::SigningKey>();
            state.knows::<token::Revoked>();
            state.knows::<totp::Factor>();
            state.knows::<provider::Provider>();
            state.knows::<issuers::Issuer>();
            state.knows::<terminal::Approval>();
        }
    };
}

// One line for each kind instead of twelve that say the same.
documents! {
    Domain "identity-domain" "domain" |_| None;
    Project "identity-project" "project" |project| Some(&project.domain_id);
    User "identity-user" "user" |user| Some(&user.domain_id);
    Assignment "identity-assignment" "role assignment" |assignment| Some(&assignment.user_id);
    ApplicationCredential "identity-app-credential" "application credential" |credential| Some(&credential.user_id);
    CatalogService "identity-service" "service" |_| None;
    Endpoint "identity-endpoint" "endpoint" |endpoint| Some(&endpoint.service_id);
    Region "identity-region" "region" |_| None;
}

impl Document for Role {
    const KIND: &'static str = "identity-role";
    const NAME: &'static str = "role";
    fn id(&self) -> &str {
        &self.id
    }
    fn built_in() -> Vec<Role> {
        offices::roles()
    }
}

/// By its name, where ids are not known yet.
pub fn domain_by_name<'a>(state: &'a State, name: &str) -> Option<&'a Domain> {
    state.all::<Domain>().map(|domain| &**domain).find(|domain| domain.name.eq_ignore_ascii_case(name))
}

pub fn project_by_name<'a>(state: &'a State, domain_id: &'a str, name: &str) -> Option<&'a Project> {
    state.of_parent::<Project>(domain_id).map(|project| &**project).find(|project| project.name == name)
}

pub fn user_by_name<'a>(state: &'a State, domain_id: &'a str, name: &str) -> Option<&'a User> {
    state.of_parent::<User>(domain_id).map(|user| &**user).find(|user| user.name == name)
}

pub fn role_by_name<'a>(state: &'a State, name: &str) -> Option<&'a Role> {
    state.all::<Role>().map(|role| &**role).find(|role| role.name.eq_ignore_ascii_case(name))
}
