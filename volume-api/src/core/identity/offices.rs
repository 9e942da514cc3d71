//! The three offices of the cluster's own administration, and what keeps them apart (docs/openstack/setup.md#separation-of-duties).
//! O1: who holds an office has no other role anywhere.
//! O2: `admin` stands above the offices: only who has it gives it, takes it, or changes who has it. Once nobody has it, nobody gets it here.
//! O3: who hands out roles without `admin` doesn't change his own, and sets no password of who holds an office.
//! O4: somebody with `admin` can sign in, or somebody in each office.

use super::access::Access;
use super::{
    ADMIN, ApplicationCredential, Assignment, CatalogService, Domain, Endpoint, Extra, Project, Role, Scope, User,
    admins, provider, role_by_name,
};
use crate::core::{Draft, Fault, State};
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Office {
    SystemAdministrator,
    SecurityAdministrator,
    Auditor,
}

impl Office {
    pub const ALL: [Office; 3] = [Office::SystemAdministrator, Office::SecurityAdministrator, Office::Auditor];

    /// Of its role. In the built-in identity it is also that role's id.
    pub fn name(self) -> &'static str {
        match self {
            Office::SystemAdministrator => "system_administrator",
            Office::SecurityAdministrator => "security_administrator",
            Office::Auditor => "auditor",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Office::SystemAdministrator => "Manages the volumes, types, quotas and services of all projects",
            Office::SecurityAdministrator => "Manages users, projects and roles",
            Office::Auditor => "Has read-only access to everything that the other two administrators manage",
        }
    }

    pub(super) fn of_role(id: &str) -> Option<Office> {
        Office::ALL.into_iter().find(|office| office.name() == id)
    }
}

/// They are in every cluster.
pub(super) fn roles() -> Vec<Role> {
    let role = |office: Office| Role {
        id: office.name().to_owned(),
        name: office.name().to_owned(),
        description: Some(office.description().to_owned()),
        extra: Extra::new(),
    };
    Office::ALL.map(role).into()
}

/// Whether a role is known by its name: then it keeps that, and stays.
pub(super) fn is_fixed(role: &Role) -> bool {
    Office::of_role(&role.id).is_some() || role.name.eq_ignore_ascii_case(ADMIN)
}

/// Whether a change may be, once the draft has all of it. `asker`: as he is in the state that it is computed from.
pub fn check(draft: &Draft<'_>, asker: &Access) -> Result<(), Fault> {
    let admin = role_by_name(draft.state(), ADMIN).map_or("", |role| role.id.as_str());
    for (before, after) in draft.changed::<Assignment>() {
        let (role, is_given) = match (before, &after) {
            (Some(taken), None) => (&**taken, false),
            (None, Some(given)) => (given, true),
            // Repeating a grant confirms one that the upgrade has made.
            (Some(held), Some(_)) if held.role_id == admin && !asker.is_admin() => (&**held, true),
            _ => continue,
        };
        if !asker.is_admin() && role.role_id == admin && (is_given || is_protected(draft.state(), role)) {
            return Err(refused("only a user with the admin role can grant or revoke that role"));
        }
        if !asker.is_admin() && role.user_id == asker.user.id {
            return Err(refused("users cannot grant or revoke their own roles"));
        }
        if is_given && draft.after::<User>(&role.user_id).is_some_and(|user| provider::has_user(&user)) {
            return Err(Fault::conflict(
                "This user's roles come from groups at the identity provider. See `ashlar identity oidc map`.",
            ));
        }
        if is_given {
            check_given(draft, role)?;
        }
    }
    if !asker.is_admin() {
        check_users(draft, asker, admin)?;
        check_admins(draft, asker, admin)?;
    }
    match vacant(draft, admin) {
        None => Ok(()),
        Some(office) => Err(Fault::conflict(format!(
            "This change would leave no user who can sign in with the role admin or {}. Assign the latter role first.",
            office.name()
        ))),
    }
}

fn refused(why: &str) -> Fault {
    Fault::new(403, format!("You are not authorized to perform the requested action: {why}."))
}

/// Whether O2 covers a grant of `admin`. For a user who is no administrator of the cluster, it is an ordinary role.
fn is_protected(state: &State, held: &Assignment) -> bool {
    let mut all = state.of_parent::<Assignment>(&held.user_id);
    !admins::is_confined(state) || all.any(|one| admins::is_for_cluster(state, one))
}

/// O1.
fn check_given(draft: &Draft<'_>, given: &Assignment) -> Result<(), Fault> {
    if let Some(office) = Office::of_role(&given.role_id).filter(|_| given.scope != Scope::System) {
        return Err(Fault::bad_request(format!(
            "Invalid input: the role {} can be assigned only with system scope.",
            office.name()
        )));
    }
    let roles = draft.all_after(|one: &Assignment| one.user_id == given.user_id);
    match roles.iter().find_map(|one| Office::of_role(&one.role_id)) {
        Some(office) if roles.len() > 1 => Err(Fault::conflict(format!(
            "A user with the role {} cannot have any other role, even in a project. Revoke the other roles first, or \
             create a second user.",
            office.name()
        ))),
        _ => Ok(()),
    }
}

/// O2 and O3, of what is changed of users themselves.
fn check_users(draft: &Draft<'_>, asker: &Access, admin: &str) -> Result<(), Fault> {
    for (before, after) in draft.changed::<User>() {
        let Some(before) = before.filter(|before| before.id != asker.user.id) else { continue };
        let held = || draft.state().of_parent::<Assignment>(&before.id);
        if held().any(|one| one.role_id == admin && is_protected(draft.state(), one)) {
            return Err(refused("only a user with the admin role can modify a user who has that role"));
        }
        let is_set = after.is_some_and(|after| after.password != before.password);
        if is_set && held().any(|one| Office::of_role(&one.role_id).is_some()) {
            return Err(refused("users with an administrator role must set their own passwords"));
        }
    }
    Ok(())
}

/// O2, of what `admin` depends on: where he signs in and works, what his programs sign in with, and where the catalog sends his tokens.
fn check_admins(draft: &Draft<'_>, asker: &Access, admin: &str) -> Result<(), Fault> {
    let before = Draft::new(draft.state(), draft.now(), Uuid::nil());
    let is_held = |one: &Assignment| one.role_id == admin && is_protected(draft.state(), one);
    let held = before.all_after(|one: &Assignment| is_held(one) && is_usable(&before, one));
    if held.is_empty() {
        return Ok(());
    }
    let is_his = |user: &str| held.iter().any(|one| one.user_id == user);
    let mut credentials = draft.changed::<ApplicationCredential>().filter_map(|(before, _)| before);
    if held.iter().any(|one| !is_usable(draft, one))
        || credentials.any(|one| one.user_id != asker.user.id && is_his(&one.user_id))
    {
        return Err(refused(
            "only a user with the admin role can remove or disable a resource that an admin user signs in with",
        ));
    }
    if draft.changed::<CatalogService>().next().is_some() || draft.changed::<Endpoint>().next().is_some() {
        return Err(refused("while any user has the admin role, only such a user can change the catalog"));
    }
    Ok(())
}

/// O4: an office that nobody could use, where nobody could use `admin` either.
fn vacant(draft: &Draft<'_>, admin: &str) -> Option<Office> {
    let is_admin = |one: &Assignment| one.role_id == admin && admins::is_for_cluster(draft.state(), one);
    let mut held = draft.all_after(|one: &Assignment| is_admin(one) || Office::of_role(&one.role_id).is_some());
    held.retain(|one| is_usable(draft, one));
    let is_held = |role: &str| held.iter().any(|one| one.role_id == role);
    if is_held(admin) { None } else { Office::ALL.into_iter().find(|office| !is_held(office.name())) }
}

/// Whether somebody could sign in with it.
fn is_usable(draft: &Draft<'_>, one: &Assignment) -> bool {
    let is_on = |domain_id: &str| draft.after::<Domain>(domain_id).is_some_and(|domain| domain.enabled);
    let can_sign_in = |user: &User| user.enabled && user.password.is_some() && is_on(&user.domain_id);
    let has_place = match &one.scope {
        Scope::System => true,
        Scope::Project(id) => draft.after::<Project>(id).is_some_and(|it| it.enabled && is_on(&it.domain_id)),
        Scope::Domain(_) | Scope::Unscoped => false,
    };
    has_place && draft.after::<User>(&one.user_id).is_some_and(|user| can_sign_in(&user))
}
