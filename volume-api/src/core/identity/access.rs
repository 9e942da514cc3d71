//! What a token allows now (I2), and what is asked of the identity service itself.

use super::offices::Office;
use super::token::Claims;
use super::{ADMIN, ApplicationCredential, Assignment, Domain, Project, Role, Scope, User, admins, provider};
use crate::core::access_rule::AccessRule;
use crate::core::{Caller, Fault, State, Time};
use std::sync::Arc;

/// A token with everything that it stands for.
#[derive(Clone, Debug)]
pub struct Access {
    pub claims: Claims,
    pub user: Arc<User>,
    pub roles: Vec<Arc<Role>>,
    /// The rules of its application credential, if that has any.
    pub access_rules: Option<Vec<AccessRule>>,
}

/// `None`: it doesn't hold any more.
pub fn of(state: &State, claims: Claims, now: Time) -> Option<Access> {
    let user = state.get::<User>(&claims.user_id)?.clone();
    let is_whole = user.enabled && is_enabled(state, &user.domain_id) && claims.issued_at >= user.tokens_from;
    if !is_whole {
        return None;
    }
    // A user of the provider has no secret of its own, whatever the records say.
    let is_own_secret = claims.application_credential_id.is_some() || claims.methods.iter().any(|it| it == "password");
    if provider::has_user(&user) && (is_own_secret || !provider::accepts(state, claims.issued_at)) {
        return None;
    }
    let mut roles = roles(state, &user.id, &claims.scope)?;
    let mut access_rules = None;
    if let Some(id) = &claims.application_credential_id {
        let credential = state.get::<ApplicationCredential>(id)?;
        if credential.expires_at.is_some_and(|at| at <= now) {
            return None;
        }
        admins::add_implied(state, &mut roles);
        // Those that he has lost since, it has lost too.
        roles.retain(|role| credential.role_ids.contains(&role.id));
        access_rules.clone_from(&credential.access_rules);
    }
    admins::confine(state, &user.id, &mut roles);
    // A scope without a role is none.
    let is_scoped = claims.scope != Scope::Unscoped;
    (!is_scoped || !roles.is_empty()).then_some(Access { claims, user, roles, access_rules })
}

/// `None`: there is no such place, or it is disabled.
pub fn roles(state: &State, user_id: &str, scope: &Scope) -> Option<Vec<Arc<Role>>> {
    let is_there = match scope {
        Scope::Unscoped | Scope::System => true,
        Scope::Domain(id) => is_enabled(state, id),
        Scope::Project(id) => {
            state.get::<Project>(id).is_some_and(|project| project.enabled && is_enabled(state, &project.domain_id))
        }
    };
    let assigned = state.of_parent::<Assignment>(user_id).filter(|assignment| assignment.scope == *scope);
    is_there.then(|| assigned.filter_map(|assignment| state.get::<Role>(&assignment.role_id).cloned()).collect())
}

fn is_enabled(state: &State, domain_id: &str) -> bool {
    state.get::<Domain>(domain_id).is_some_and(|domain| domain.enabled)
}

impl Access {
    pub fn has_role(&self, name: &str) -> bool {
        self.roles.iter().any(|role| role.name.eq_ignore_ascii_case(name))
    }

    /// As the volume API sees him.
    pub fn caller(&self) -> Caller {
        let project_id = match &self.claims.scope {
            Scope::Project(id) => id.clone(),
            _ => String::new(),
        };
        // Who administers a domain's users has nothing to say about volumes, which belong to projects.
        let is_domain = matches!(self.claims.scope, Scope::Domain(_));
        // A role that somebody had called like an office before there were any isn't one.
        let is_meant = |role: &&Arc<Role>| {
            let office = Office::ALL.into_iter().find(|office| role.name.eq_ignore_ascii_case(office.name()));
            office.is_none_or(|office| role.id == office.name())
        };
        let roles =
            self.roles.iter().filter(|role| !is_domain && is_meant(role)).map(|role| role.name.clone()).collect();
        Caller {
            user_id: self.user.id.clone(),
            user_name: self.user.name.clone(),
            project_id,
            project_name: None,
            roles,
            is_system: self.claims.scope == Scope::System,
            has_service_token: false,
            access_rules: self.access_rules.clone(),
        }
    }

    /// Of the whole cluster. Nobody else has `admin` among the roles of a token (A1).
    pub fn is_admin(&self) -> bool {
        !matches!(self.claims.scope, Scope::Domain(_)) && self.has_role(ADMIN)
    }

    fn holds(&self, office: Office) -> bool {
        self.claims.scope == Scope::System && self.roles.iter().any(|role| role.id == office.name())
    }

    /// Whether the token is good for more than what belongs to a project.
    pub fn is_of_administrator(&self) -> bool {
        self.is_admin() || Office::ALL.into_iter().any(|office| self.holds(office))
    }

    fn administers(&self) -> bool {
        self.is_admin() || self.holds(Office::SecurityAdministrator)
    }

    fn sees_all(&self) -> bool {
        let is_reader = self.claims.scope == Scope::System && self.has_role("reader");
        self.administers() || self.holds(Office::Auditor) || is_reader
    }

    /// He may change what the identity service has. `rule`: the name of the policy, as `identity:create_user`.
    pub fn must_administer(&self, rule: &str) -> Result<(), Fault> {
        if self.administers() { Ok(()) } else { Err(refusal(rule)) }
    }

    /// He may look at it.
    pub fn must_see_all(&self, rule: &str) -> Result<(), Fault> {
        if self.sees_all() { Ok(()) } else { Err(refusal(rule)) }
    }

    /// The system administrator gives quotas and types to projects, so he has to find them.
    pub fn must_see_projects(&self, rule: &str) -> Result<(), Fault> {
        if self.holds(Office::SystemAdministrator) { Ok(()) } else { self.must_see_all(rule) }
    }

    pub fn must_be_or_administer(&self, user_id: &str, rule: &str) -> Result<(), Fault> {
        if self.user.id == user_id { Ok(()) } else { self.must_administer(rule) }
    }

    pub fn must_be_or_see(&self, user_id: &str, rule: &str) -> Result<(), Fault> {
        if self.user.id == user_id { Ok(()) } else { self.must_see_all(rule) }
    }
}

fn refusal(rule: &str) -> Fault {
    Fault::new(403, format!("You are not authorized to perform the requested action: {rule}."))
}
