//! What a cluster's identity begins with: one user who may do everything. Who has the machines can have him again.

use super::change::{remove_assignments, set_password};
use super::{
    ADMIN, ApplicationCredential, Assignment, DEFAULT_DOMAIN, DEFAULT_REGION, Domain, Extra, Project, Region, Role,
    Scope, User, admins, project_by_name, role_by_name, totp, user_by_name,
};
use crate::core::{Draft, Fault, Time};

/// Beside the offices, which are there by themselves.
const ROLES: [&str; 5] = [ADMIN, "manager", "member", "reader", "service"];

/// Of the project, the user and the roles, where they have to be made.
pub type NewIds = [String; 2 + ROLES.len()];

/// Unless it has begun.
pub fn begin(draft: &mut Draft<'_>, password_hash: &str, ids: &NewIds) -> Result<(), Fault> {
    if draft.state().get::<Domain>(DEFAULT_DOMAIN).is_none() {
        make_admin(draft, password_hash, "The first administrator", ids);
    }
    Ok(())
}

/// The user `admin`, with this password and the role of that name. If there is one, he gives up everything else, also a second factor: offices don't go with it, and what he once
/// handed to programs shall not come back with it.
pub fn make_admin(draft: &mut Draft<'_>, password_hash: &str, description: &str, ids: &NewIds) {
    let state = draft.state();
    let [project_id, user_id, role_ids @ ..] = ids;
    let text = str::to_owned;
    let domain = state.get::<Domain>(DEFAULT_DOMAIN).map(|domain| (**domain).clone());
    let domain = domain.unwrap_or_else(|| Domain {
        id: text(DEFAULT_DOMAIN),
        name: text("Default"),
        description: text("The default domain"),
        enabled: true,
        extra: Extra::new(),
    });
    draft.put(&Domain { enabled: true, ..domain });
    if state.get::<Region>(DEFAULT_REGION).is_none() {
        draft.put(&Region { id: text(DEFAULT_REGION), description: String::new() });
    }
    let project = project_by_name(state, DEFAULT_DOMAIN, ADMIN).cloned().unwrap_or_else(|| Project {
        id: project_id.clone(),
        domain_id: text(DEFAULT_DOMAIN),
        name: text(ADMIN),
        description: text("The first administrator's project"),
        enabled: true,
        extra: Extra::new(),
    });
    draft.put(&Project { enabled: true, ..project.clone() });
    for (name, id) in ROLES.into_iter().zip(role_ids).filter(|(name, _)| role_by_name(state, name).is_none()) {
        draft.put(&Role { id: id.clone(), name: text(name), description: None, extra: Extra::new() });
    }
    let role_id = role_by_name(state, ADMIN).map_or(&role_ids[0], |role| &role.id);
    let mut user = user_by_name(state, DEFAULT_DOMAIN, ADMIN).cloned().unwrap_or_else(|| User {
        id: user_id.clone(),
        domain_id: text(DEFAULT_DOMAIN),
        name: text(ADMIN),
        enabled: true,
        password: None,
        default_project_id: None,
        tokens_from: Time(0),
        locked_until: None,
        extra: Extra::new(),
    });
    user.enabled = true;
    user.default_project_id = Some(project.id.clone());
    user.extra.insert(text("description"), description.into());
    if state.get::<totp::Factor>(&user.id).is_some() {
        draft.delete::<totp::Factor>(&user.id);
    }
    set_password(draft, &mut user, password_hash.to_owned());
    draft.put(&user);
    state.of_parent::<ApplicationCredential>(&user.id).for_each(|one| draft.delete::<ApplicationCredential>(&one.id));
    remove_assignments(draft, |one| one.user_id == user.id);
    draft.put(&Assignment::new(&user.id, role_id, Scope::Project(project.id)));
    draft.put(&Assignment::new(&user.id, role_id, Scope::System));
    admins::settle_widened(draft);
}
