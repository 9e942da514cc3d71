//! Who asks, and what he may. The roles and scopes are those of Cinder's present default policies: `reader` sees what his project has,
//! `member` changes it, `admin` may do everything, `service` speaks for another service.
//! With Keystone that is `admin` in any project. The built-in identity gives it only to the cluster's administrators (identity/admins.rs).
//! Of the offices for the whole system, `system_administrator` is as good as `admin` here, `auditor` looks at everything but what leads to data, and
//! `security_administrator` is nobody (docs/openstack/setup.md#separation-of-duties).

use super::Fault;
use super::access_rule::{self, AccessRule};
use super::identity::offices::Office;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    pub user_id: String,
    pub user_name: String,
    /// Empty for a token of the whole system.
    pub project_id: String,
    /// Only Keystone supplies it. The projects of the built-in identity are in the state.
    pub project_name: Option<String>,
    pub roles: Vec<String>,
    pub is_system: bool,
    /// A second, valid token came with the request, of a service with the role `service`.
    pub has_service_token: bool,
    /// The rules of the application credential that the token comes from, if it has any.
    pub access_rules: Option<Vec<AccessRule>>,
}

/// Names a user in the audit trail. The name is shortened so that the id always fits.
pub fn audit_name(name: &str, id: &str) -> String {
    format!("{name:.40} ({id})")
}

impl Caller {
    pub fn audit_name(&self) -> String {
        audit_name(&self.user_name, &self.user_id)
    }

    /// Whether the access rules allow this request. They do not limit what a service does on the caller's behalf.
    pub fn may_request(&self, services: &[&str], method: &str, path: &str) -> bool {
        self.has_service_token || access_rule::allow(self.access_rules.as_deref(), services, method, path)
    }

    fn has(&self, role: &str) -> bool {
        self.roles.iter().any(|r| r.eq_ignore_ascii_case(role))
    }

    fn holds(&self, office: Office) -> bool {
        self.is_system && self.has(office.name())
    }

    /// He may do everything. Who may look at everything: `sees_all`.
    pub fn is_admin(&self) -> bool {
        self.has("admin") || self.holds(Office::SystemAdministrator)
    }

    /// He must not learn how to reach data.
    pub fn is_auditor(&self) -> bool {
        self.holds(Office::Auditor) && !self.is_admin()
    }

    pub fn manages_users(&self) -> bool {
        self.has("admin") || self.holds(Office::SecurityAdministrator)
    }

    pub fn sees_all(&self) -> bool {
        self.is_admin() || self.is_auditor()
    }

    pub fn is_member(&self) -> bool {
        // Of a Keystone one person may have both.
        self.is_admin() || (!self.is_auditor() && (self.has("member") || self.has("manager")))
    }

    pub fn is_reader(&self) -> bool {
        self.is_member() || self.has("reader") || self.is_auditor()
    }

    /// Whether something of this project exists for him at all.
    pub fn sees(&self, project_id: &str) -> bool {
        self.sees_all() || (!self.project_id.is_empty() && self.project_id == project_id)
    }

    /// `rule`: the name of the policy, for the refusal.
    pub fn must_be_admin(&self, rule: &str) -> Result<(), Fault> {
        if self.is_admin() { Ok(()) } else { Err(Fault::forbidden(rule)) }
    }

    /// He may look at what is no project's.
    pub fn must_see_all(&self, rule: &str) -> Result<(), Fault> {
        if self.sees_all() { Ok(()) } else { Err(Fault::forbidden(rule)) }
    }

    /// He may change what belongs to his project.
    pub fn must_be_member(&self, rule: &str) -> Result<(), Fault> {
        if self.is_member() { Ok(()) } else { Err(Fault::forbidden(rule)) }
    }

    /// He may look at what belongs to his project.
    pub fn must_be_reader(&self, rule: &str) -> Result<(), Fault> {
        if self.is_reader() { Ok(()) } else { Err(Fault::forbidden(rule)) }
    }
}
