//! Where the role `admin` counts.
//! A1: only its grant for the system makes an administrator of the cluster. In a project or a domain, it is `admin` for
//! such a user, whose tools need a project, and `member` for anybody else. Tokens say the same, because other OpenStack
//! services take `admin` in any project for an administrator of the cloud.
//! A2: below level 8 any grant in a project counts for the cluster, as it does at older instances. The transaction that
//! ends this gives the local users who relied on it the grant for the system, so that nobody is locked out.

use super::{ADMIN, Assignment, Domain, Project, Role, Scope, User, provider, role_by_name};
use crate::core::{Document, Draft, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

const MEMBER: &str = "member";
const ID: &str = "admin-scope";

/// Exists once A1 is in force.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Confinement {}

impl Document for Confinement {
    const KIND: &'static str = "identity-rule";
    const NAME: &'static str = "rule";
    fn id(&self) -> &str {
        ID
    }
}

/// A user who got `admin` for the system by A2. Health reports it until an administrator repeats or revokes the grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Widened {
    pub user_id: String,
    pub user: String,
    pub domain: String,
    /// The name of a project in which the user has `admin`.
    pub project: String,
}

impl Document for Widened {
    const KIND: &'static str = "identity-widened-admin";
    const NAME: &'static str = "unconfirmed administrator";
    fn id(&self) -> &str {
        &self.user_id
    }
}

pub fn is_confined(state: &State) -> bool {
    state.get::<Confinement>(ID).is_some()
}

fn is_admin(role: &Role) -> bool {
    role.name.eq_ignore_ascii_case(ADMIN)
}

fn grants_admin(state: &State, held: &Assignment) -> bool {
    state.get::<Role>(&held.role_id).is_some_and(|role| is_admin(role))
}

fn has_system_grant(state: &State, user_id: &str) -> bool {
    state.of_parent::<Assignment>(user_id).any(|held| held.scope == Scope::System && grants_admin(state, held))
}

/// Whether this grant is one that makes its user an administrator of the cluster.
pub fn is_for_cluster(state: &State, held: &Assignment) -> bool {
    let counts = match held.scope {
        Scope::System => true,
        Scope::Project(_) => !is_confined(state),
        Scope::Domain(_) | Scope::Unscoped => false,
    };
    counts && grants_admin(state, held)
}

/// A1, for the roles of one token.
pub(super) fn confine(state: &State, user_id: &str, roles: &mut Vec<Arc<Role>>) {
    if is_confined(state) && roles.iter().any(|role| is_admin(role)) && !has_system_grant(state, user_id) {
        add_implied(state, roles);
        roles.retain(|role| !is_admin(role));
    }
}

/// Adds `member` beside `admin`.
pub(super) fn add_implied(state: &State, roles: &mut Vec<Arc<Role>>) {
    if let Some(member) = role_by_name(state, MEMBER).and_then(|role| state.get::<Role>(&role.id))
        && roles.iter().any(|role| is_admin(role))
        && !roles.contains(member)
    {
        roles.push(member.clone());
    }
}

/// The users whom [`bring_into_force`] will give `admin` for the system. Those of the provider are not among them: a
/// mapping would widen the grant for everybody who ever joins the group, and a local administrator always remains.
pub fn to_widen(state: &State) -> Vec<Widened> {
    let mut seen = BTreeSet::new();
    let describe = |held: &Arc<Assignment>| {
        let Scope::Project(project) = &held.scope else { return None };
        let user = state.get::<User>(&held.user_id).filter(|user| !provider::has_user(user))?;
        let domain = state.get::<Domain>(&user.domain_id).filter(|domain| domain.enabled)?;
        // A grant that does not work now must not begin to.
        super::access::roles(state, &user.id, &held.scope).filter(|_| user.enabled)?;
        let project = state.get::<Project>(project)?.name.clone();
        Some(Widened { user_id: user.id.clone(), user: user.name.clone(), domain: domain.name.clone(), project })
    };
    let grants = state.all::<Assignment>().filter(|held| is_for_cluster(state, held));
    let users = grants.filter(|held| !has_system_grant(state, &held.user_id)).filter_map(describe);
    users.filter(|it| seen.insert(it.user_id.clone())).collect()
}

/// A2. Many users take several transactions, so repeat it until [`is_confined`].
pub fn bring_into_force(draft: &mut Draft<'_>) {
    let state = draft.state();
    if let Some(admin) = role_by_name(state, ADMIN) {
        for widened in to_widen(state) {
            if !draft.has_room() {
                return;
            }
            draft.put(&Assignment::new(&widened.user_id, &admin.id, Scope::System));
            draft.put(&widened);
        }
    }
    draft.put(&Confinement {});
}

/// Ends the reports about the users whose grant for the system the draft repeats or revokes.
pub fn settle_widened(draft: &mut Draft<'_>) {
    let state = draft.state();
    let changed = draft.changed::<Assignment>().filter_map(|(before, _)| before);
    let settled = changed.filter(|held| is_for_cluster(state, held) && state.get::<Widened>(&held.user_id).is_some());
    for held in Vec::from_iter(settled) {
        draft.delete::<Widened>(&held.user_id);
    }
}
