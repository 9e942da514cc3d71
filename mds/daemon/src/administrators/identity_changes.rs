//! Keeps administrators in step with the users of the built-in identity service, in the transaction that changes a user.
//! Otherwise a deleted user or a replaced password would still get tickets.

use ashlar_mds_core::state::ClusterState;
use ashlar_trust::Role;
use ashlar_trust::administrators::{self, Administrator};
use ashlar_types::records::{RecordKey, RecordsChange};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

const USERS: &str = "identity-user/";
const DOMAINS: &str = "identity-domain/";

/// The fields of the volume API's record that decide who can sign in.
#[derive(PartialEq, Deserialize)]
struct User {
    domain_id: String,
    name: String,
    enabled: bool,
    password: Option<String>,
}

#[derive(Deserialize)]
struct Domain {
    name: String,
}

/// Extends an authorized change. A password that an administrator sets becomes the user's verifier. Any other change
/// to the fields of [`User`] ends the user's authority, so the `api` role can take authority away but never gain it.
pub(crate) fn follow_identity(by: Role, change: &mut RecordsChange, state: &ClusterState) {
    let put = change.put.iter().map(|(key, value)| (key, value.as_slice()));
    let changed = put.chain(change.delete.iter().map(|key| (key, &[][..])));
    let users = changed.filter(|(key, _)| key.as_str().starts_with(USERS));
    let effects: BTreeMap<_, _> = users.filter_map(|(key, value)| effect(by, key, value, state)).collect();
    for (key, administrator) in effects {
        match administrator {
            Some(it) => change.put.push((key, serde_json::to_vec(&it).expect("our own structures have a JSON form"))),
            None => change.delete.push(key),
        }
    }
}

/// Returns the administrator's record that changes with a user's, and its new value.
fn effect(by: Role, key: &RecordKey, value: &[u8], state: &ClusterState) -> Option<(RecordKey, Option<Administrator>)> {
    let before: User = document(state, key.as_str())?;
    let after: Option<User> = serde_json::from_slice(value).ok();
    if after.as_ref() == Some(&before) {
        return None;
    }
    let domain: Domain = document(state, &format!("{DOMAINS}{}", before.domain_id))?;
    let key = state.record(&administrators::key(&domain.name, &before.name))?.key.clone();
    let is_new_password =
        |after: &User| after.enabled && after.name == before.name && after.password != before.password;
    let verifier = after.filter(|after| by == Role::Admin && is_new_password(after)).and_then(|after| after.password);
    Some((key, verifier.map(|verifier| Administrator { domain: domain.name, user: before.name, verifier })))
}

fn document<T: DeserializeOwned>(state: &ClusterState, key: &str) -> Option<T> {
    serde_json::from_slice(&state.record(key)?.value).ok()
}
