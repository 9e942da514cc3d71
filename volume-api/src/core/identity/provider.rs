//! The OpenID Connect provider, and the users who sign in through it.
//! P1: such a user is known by the provider's issuer and subject, never by a name, and lives in a domain that has no
//! local users. No claim can therefore make it another user.
//! P2: its roles are those that its groups were mapped to at its last sign-in. It has no password, no application
//! credential and no other role, since those would outlast its account at the provider.
//! P3: removing a mapping or changing the provider ends the tokens of all such users.
//! P4: a disabled user stays out under whatever issuer (issuers.rs).

use super::offices::Office;
use super::{
    Assignment, DEFAULT_DOMAIN, Domain, Extra, Project, Role, Scope, User, domain_by_name, issuers, user_by_name,
};
use crate::core::{Document, Draft, Fault, State, Time};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The id of the provider's record and of its users' domain. The ids of other domains are `default` or hexadecimal.
const ID: &str = "oidc";
/// The name with which that domain is created.
pub const DOMAIN_NAME: &str = "SSO";
/// Keeps the roles of one user within a transaction.
const MAPPINGS_MAX: usize = 200;
const NAME_CHARS_MAX: usize = 200;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub issuer: String,
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<String>,
    /// The CAs of the provider's certificate, as DER in base64. Without any, the host's CAs are trusted.
    pub authorities: Vec<String>,
    /// Empty for the defaults.
    pub scopes: Vec<String>,
    pub user_claim: String,
    pub groups_claim: String,
    /// The provider's name on the sign-in page.
    pub label: String,
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("issuer", &self.issuer).finish_non_exhaustive()
    }
}

/// Gives the members of a group a role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mapping {
    pub group: String,
    pub role_id: String,
    pub scope: Scope,
}

impl Mapping {
    fn assignment(&self, user_id: &str) -> Assignment {
        Assignment::new(user_id, &self.role_id, self.scope.clone())
    }

    /// Whether its role and project still exist.
    fn is_usable(&self, state: &State) -> bool {
        let is_deleted = matches!(&self.scope, Scope::Project(id) if state.get::<Project>(id).is_none());
        !is_deleted && state.get::<Role>(&self.role_id).is_some()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Provider {
    pub settings: Settings,
    mappings: Vec<Mapping>,
    /// P3.
    tokens_from: Time,
}

impl Document for Provider {
    // The metadata service seals the records with the prefix `identity-secret-`.
    const KIND: &'static str = "identity-secret-provider";
    const NAME: &'static str = "identity provider";
    fn id(&self) -> &str {
        ID
    }
}

impl Provider {
    pub fn mappings<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Mapping> {
        self.mappings.iter().filter(move |mapping| mapping.is_usable(state))
    }
}

/// What the provider has confirmed about a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    pub subject: String,
    pub name: String,
    pub groups: Vec<String>,
}

/// The result of a sign-in. A refusal may take roles away, so the draft must take effect in both cases.
#[derive(Debug)]
pub enum Admission {
    User(String),
    Refused(String),
}

pub fn current(state: &State) -> Option<&Provider> {
    state.get::<Provider>(ID).map(|provider| &**provider)
}

pub fn required(state: &State) -> Result<&Provider, Fault> {
    current(state).ok_or_else(|| Fault::conflict("No identity provider is set up. See `ashlar identity oidc set`."))
}

pub fn domain(state: &State) -> Option<&Domain> {
    state.get::<Domain>(ID).map(|domain| &**domain)
}

/// Whether the user signs in through the provider.
pub fn has_user(user: &User) -> bool {
    user.domain_id == ID
}

pub fn users(state: &State) -> impl Iterator<Item = &User> {
    state.of_parent::<User>(ID).map(|user| &**user)
}

/// P3.
pub(super) fn accepts(state: &State, issued_at: Time) -> bool {
    current(state).is_some_and(|provider| issued_at >= provider.tokens_from)
}

/// Sets or replaces the provider, and keeps the mappings.
pub fn set(draft: &mut Draft<'_>, settings: &Settings) -> Result<(), Fault> {
    let state = draft.state();
    if state.get::<Domain>(DEFAULT_DOMAIN).is_none() {
        return Err(Fault::conflict(
            "The built-in identity service is not in use. Start the API first, or set up the provider in Keystone.",
        ));
    }
    if domain(state).is_none() {
        if domain_by_name(state, DOMAIN_NAME).is_some() {
            return Err(Fault::conflict(format!(
                "The provider's users need the domain name {DOMAIN_NAME}. Rename the domain that has it."
            )));
        }
        let (name, description) = (DOMAIN_NAME.to_owned(), "The users of the OpenID Connect provider".to_owned());
        draft.put(&Domain { id: ID.to_owned(), name, description, enabled: true, extra: Extra::new() });
    }
    let old = current(state);
    let meaning = |it: &Settings| [it.issuer.clone(), it.client_id.clone(), it.groups_claim.clone()];
    let same = old.filter(|old| meaning(&old.settings) == meaning(settings));
    draft.put(&Provider {
        settings: settings.clone(),
        mappings: old.map(|old| old.mappings.clone()).unwrap_or_default(),
        tokens_from: same.map_or(draft.now(), |old| old.tokens_from),
    });
    Ok(())
}

/// Removes the provider and its mappings. Its users stay, because the audit trail and their volumes name them.
pub fn remove(draft: &mut Draft<'_>) -> Result<(), Fault> {
    required(draft.state())?;
    draft.delete::<Provider>(ID);
    revoke_unmapped(draft, &[]);
    Ok(())
}

pub fn map(draft: &mut Draft<'_>, mapping: &Mapping) -> Result<(), Fault> {
    let (state, provider) = (draft.state(), required(draft.state())?);
    if let Some(office) = Office::of_role(&mapping.role_id).filter(|_| mapping.scope != Scope::System) {
        return Err(Fault::bad_request(format!("The role {} cannot be given in a project.", office.name())));
    }
    let mut mappings: Vec<Mapping> = provider.mappings(state).filter(|other| *other != mapping).cloned().collect();
    if mappings.len() >= MAPPINGS_MAX {
        return Err(Fault::conflict(format!("There are {MAPPINGS_MAX} mappings already. Remove one first.")));
    }
    mappings.push(mapping.clone());
    draft.put(&Provider { mappings, ..provider.clone() });
    Ok(())
}

pub fn unmap(draft: &mut Draft<'_>, mapping: &Mapping) -> Result<(), Fault> {
    let provider = required(draft.state())?;
    if !provider.mappings.contains(mapping) {
        return Err(Fault::new(404, "There is no such mapping. See `ashlar identity oidc show`."));
    }
    let mappings: Vec<Mapping> = provider.mappings.iter().filter(|other| *other != mapping).cloned().collect();
    revoke_unmapped(draft, &mappings);
    draft.put(&Provider { mappings, tokens_from: draft.now(), settings: provider.settings.clone() });
    Ok(())
}

/// Keeps the list of users accurate. Access does not depend on it (P3), so it may stop at the size of a transaction.
fn revoke_unmapped(draft: &mut Draft<'_>, mappings: &[Mapping]) {
    let state = draft.state();
    for held in state.of_parent::<User>(ID).flat_map(|user| state.of_parent::<Assignment>(&user.id)) {
        if !draft.has_room() {
            return;
        }
        if !mappings.iter().any(|mapping| mapping.role_id == held.role_id && mapping.scope == held.scope) {
            draft.delete::<Assignment>(held.id());
        }
    }
}

/// Creates or updates the user of a profile that `issuer` has confirmed. The draft stays empty if nothing changes.
pub fn admit(draft: &mut Draft<'_>, issuer: &str, profile: &Profile) -> Result<Admission, Fault> {
    let (state, provider) = (draft.state(), required(draft.state())?);
    if provider.settings.issuer != issuer {
        return Err(Fault::conflict("The identity provider has just been changed. Sign in again."));
    }
    let id = issuers::user_id(state, issuer, &profile.subject);
    let mapped = provider.mappings(state).filter(|mapping| profile.groups.contains(&mapping.group));
    let mut roles: Vec<Assignment> = mapped.map(|mapping| mapping.assignment(&id)).collect();
    roles.sort_by(|one, other| one.id().cmp(other.id()));
    roles.dedup();

    let known = state.get::<User>(&id);
    let claimed = printable_name(&profile.name);
    let double = issuers::disabled_double(state, &profile.subject, known.is_none().then_some(&claimed));
    let refusal = match roles.iter().find_map(|role| Office::of_role(&role.role_id)) {
        _ if known.is_some_and(|user| !user.enabled) || !domain(state).is_some_and(|domain| domain.enabled) => {
            Some("Your user is disabled in this cluster. Ask an administrator.".to_owned())
        }
        _ if let Some(double) = double => Some(format!(
            "You have the subject or the name of the user {}, who is disabled in this cluster. Ask an administrator.",
            double.name
        )),
        Some(office) if roles.len() > 1 => Some(format!(
            "Your groups give you the role {} and another one, which the separation of duties forbids. Ask an \
             administrator.",
            office.name()
        )),
        _ if profile.groups.is_empty() => Some(format!(
            "The identity provider has named no groups for you in the claim {}. Ask an administrator.",
            provider.settings.groups_claim
        )),
        _ if roles.is_empty() => {
            Some("None of your groups has a role in this cluster. Ask an administrator.".to_owned())
        }
        _ => None,
    };
    if refusal.is_some() {
        roles.clear();
    }
    for lost in state.of_parent::<Assignment>(&id).filter(|held| !roles.contains(held)) {
        draft.delete::<Assignment>(lost.id());
    }
    if let Some(refusal) = refusal {
        return Ok(Admission::Refused(refusal));
    }
    roles.iter().filter(|role| state.get::<Assignment>(role.id()).is_none()).for_each(|role| draft.put(role));

    let name = free_name(state, &id, claimed);
    match known {
        Some(user) if user.name == name => {}
        Some(user) => draft.put(&User { name, ..(**user).clone() }),
        None => draft.put(&User {
            id: id.clone(),
            domain_id: ID.to_owned(),
            name,
            enabled: true,
            password: None,
            default_project_id: None,
            // A deleted user gets the same id again, but not its old tokens.
            tokens_from: draft.now(),
            locked_until: None,
            extra: Extra::new(),
        }),
    }
    Ok(Admission::User(id))
}

fn printable_name(claimed: &str) -> String {
    // A tilde marks the names that have a suffix, so no claim can collide with one.
    let printable = claimed.trim().chars().map(|c| if c.is_control() || c == '~' { '?' } else { c });
    printable.take(NAME_CHARS_MAX).collect()
}

/// Providers let users choose names, and give a name to another user later. Its first holder keeps it here.
fn free_name(state: &State, id: &str, name: String) -> String {
    let is_free = |name: &String| !name.is_empty() && user_by_name(state, ID, name).is_none_or(|user| user.id == id);
    [name.clone(), format!("{name}~{}", &id[..8])].into_iter().find(is_free).unwrap_or_else(|| format!("{name}~{id}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::identity::testing::{apply, begun};
    use crate::core::identity::{ADMIN, role_by_name};
    use ashlar_types::Level;

    const ISSUER: &str = "https://id.example.org";

    fn mapping(state: &State, group: &str, role: &str) -> Mapping {
        let role_id = role_by_name(state, role).expect("a role").id.clone();
        Mapping { group: group.to_owned(), role_id, scope: Scope::System }
    }

    fn configured() -> State {
        let mut state = begun();
        let settings = Settings {
            issuer: ISSUER.to_owned(),
            client_id: "ashlar".to_owned(),
            client_secret: Some("hidden".to_owned()),
            authorities: Vec::new(),
            scopes: Vec::new(),
            user_claim: "name".to_owned(),
            groups_claim: "groups".to_owned(),
            label: "ID".to_owned(),
        };
        apply(&mut state, Time(1), |draft| set(draft, &settings)).expect("set");
        for (group, role) in [("ops", ADMIN), ("leads", ADMIN), ("staff", "reader"), ("audit", "auditor")] {
            let mapping = mapping(&state, group, role);
            apply(&mut state, Time(1), |draft| map(draft, &mapping)).expect("mapped");
        }
        state
    }

    fn profile(subject: &str, name: &str, groups: &str) -> Profile {
        let groups = groups.split_whitespace().map(str::to_owned).collect();
        Profile { subject: subject.to_owned(), name: name.to_owned(), groups }
    }

    fn sign_in(state: &mut State, subject: &str, name: &str, groups: &str) -> Result<User, String> {
        let issuer = current(state).expect("set").settings.issuer.clone();
        match apply(state, Time(2), |draft| admit(draft, &issuer, &profile(subject, name, groups))).expect("decided") {
            Admission::User(id) => Ok((**state.get::<User>(&id).expect("the user")).clone()),
            Admission::Refused(why) => Err(why),
        }
    }

    fn roles(state: &State, user: &User) -> Vec<String> {
        let name = |role_id: &str| state.get::<Role>(role_id).expect("a role").name.clone();
        state.of_parent::<Assignment>(&user.id).map(|held| name(&held.role_id)).collect()
    }

    #[test]
    fn a_name_gives_neither_a_local_user_nor_another_subject() {
        let mut state = configured();
        let local = user_by_name(&state, DEFAULT_DOMAIN, ADMIN).expect("the first user").clone();
        let first = sign_in(&mut state, &local.id, ADMIN, "staff").expect("admitted");
        let second = sign_in(&mut state, "other", ADMIN, "ops").expect("admitted");
        assert!(first.id != local.id && second.id != first.id);
        assert_eq!(user_by_name(&state, DEFAULT_DOMAIN, ADMIN), Some(&local));
        assert_eq!((first.name.as_str(), roles(&state, &first)), (ADMIN, vec!["reader".to_owned()]));
        assert_eq!(second.name, format!("admin~{}", &second.id[..8]));

        let renamed = sign_in(&mut state, "other", " a\nb~ ", "ops").expect("admitted");
        assert_eq!((renamed.id, renamed.name), (second.id, "a?b?".to_owned()));
    }

    const OTHER: &str = "https://other.example.org";

    fn change_issuer(state: &mut State, level: Level, issuer: &str, renamed_from: Option<&str>) -> Result<(), Fault> {
        let settings = Settings { issuer: issuer.to_owned(), ..current(&configured()).expect("set").settings.clone() };
        apply(state, Time(2), |draft| {
            issuers::record(draft, level, Some(issuer), renamed_from)?;
            set(draft, &settings)
        })
    }

    fn disable(state: &mut State, user: &User) {
        let disabled = apply(state, Time(2), |draft| {
            draft.put(&User { enabled: false, ..user.clone() });
            Ok(())
        });
        disabled.expect("stored");
    }

    #[test]
    fn a_disabled_user_stays_out_under_any_issuer_or_subject() {
        let mut state = configured();
        let ann = sign_in(&mut state, "1", "ann", "ops").expect("admitted");
        disable(&mut state, &ann);
        change_issuer(&mut state, Level::SEVEN, ISSUER, None).expect("the same issuer");
        assert_eq!(change_issuer(&mut state, Level::SEVEN, OTHER, None).expect_err("too early").code, 409);
        let removed =
            |draft: &mut Draft<'_>| issuers::record(draft, Level::EIGHT, None, None).and_then(|()| remove(draft));
        apply(&mut state, Time(2), removed).expect("removed");
        for (issuer, renamed_from) in [(OTHER, None), ("https://third.example.org", Some(OTHER)), (ISSUER, None)] {
            change_issuer(&mut state, Level::EIGHT, issuer, renamed_from).expect("set");
            let ops = mapping(&state, "ops", ADMIN);
            apply(&mut state, Time(2), |draft| map(draft, &ops)).expect("mapped");
            for (subject, name) in [("1", "ann"), ("1", "renamed"), ("pairwise", "ann")] {
                assert!(sign_in(&mut state, subject, name, "ops").expect_err(name).contains("disabled"));
            }
            sign_in(&mut state, "2", "bob", "ops").expect("another person");
        }
        // The account at the first issuer is older than this decision.
        let later = user_by_name(&state, ID, "bob").expect("the account at the second issuer").clone();
        disable(&mut state, &later);
        assert!(sign_in(&mut state, "2", "bob", "ops").expect_err("disabled").contains("user bob,"));
    }

    #[test]
    fn accounts_pass_to_another_issuer_only_if_it_is_called_a_renaming() {
        let mut state = configured();
        let ann = sign_in(&mut state, "1", "ann", "ops").expect("admitted");
        // Version 0.4.0 has stored users under this id.
        assert_eq!(ann.id, "504c7ca649cda2061e262a80f2221718");
        change_issuer(&mut state, Level::EIGHT, OTHER, None).expect("set");
        let stranger = sign_in(&mut state, "1", "ann", "staff").expect("admitted");
        assert!(stranger.id != ann.id && stranger.name != ann.name);
        assert_eq!(roles(&state, &stranger), ["reader"]);

        assert_eq!(
            change_issuer(&mut state, Level::EIGHT, OTHER, Some("https://typo")).expect_err("unknown").code,
            404
        );
        for renamed_from in [Some(ISSUER), None] {
            change_issuer(&mut state, Level::EIGHT, OTHER, renamed_from).expect("set");
            assert_eq!(sign_in(&mut state, "1", "ann", "ops").as_ref(), Ok(&ann));
        }
    }

    #[test]
    fn roles_follow_the_groups_and_a_refusal_takes_them_all() {
        let mut state = configured();
        let user = sign_in(&mut state, "1", "ann", "ops leads staff unmapped").expect("admitted");
        assert_eq!(roles(&state, &user), [ADMIN, "reader"]);
        for (groups, why) in [("audit staff", "separation of duties"), ("unmapped", "None of"), ("", "no groups")] {
            sign_in(&mut state, "1", "ann", "staff").expect("admitted");
            assert_eq!(roles(&state, &user), ["reader"]);
            assert!(sign_in(&mut state, "1", "ann", groups).expect_err(groups).contains(why));
            assert!(roles(&state, &user).is_empty());
        }
        sign_in(&mut state, "2", "stranger", "unmapped").expect_err("no role");
        assert_eq!(state.of_parent::<User>(ID).count(), 1);
    }

    #[test]
    fn a_sign_in_that_changes_nothing_writes_nothing() {
        let mut state = configured();
        sign_in(&mut state, "1", "ann", "ops").expect("admitted");
        let again = |draft: &mut Draft<'_>| admit(draft, ISSUER, &profile("1", "ann", "ops")).map(|_| draft.is_empty());
        assert_eq!(apply(&mut state, Time(3), again), Ok(true));
    }

    #[test]
    fn removing_a_mapping_ends_tokens_and_a_new_secret_does_not() {
        let mut state = configured();
        let user = sign_in(&mut state, "1", "ann", "ops staff").expect("admitted");
        let settings = Settings { client_secret: None, ..current(&state).expect("set").settings.clone() };
        assert!(!format!("{:?}", current(&state)).contains("hidden"));
        apply(&mut state, Time(3), |draft| set(draft, &settings)).expect("set");
        assert!(accepts(&state, Time(2)));

        let staff = mapping(&state, "staff", "reader");
        apply(&mut state, Time(4), |draft| unmap(draft, &staff)).expect("it exists");
        assert!(!accepts(&state, Time(2)) && accepts(&state, Time(4)));
        assert_eq!(roles(&state, &user), [ADMIN]);
        apply(&mut state, Time(5), remove).expect("it exists");
        assert!(!accepts(&state, Time(6)) && roles(&state, &user).is_empty());
    }
}
