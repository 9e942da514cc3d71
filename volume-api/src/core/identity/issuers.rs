//! The issuers that the provider has had. They outlast the provider's record, so that no change of it lets a disabled
//! user in again. They are recorded from level 8 on.

use super::{User, provider};
use crate::core::{Document, Draft, Fault, State};
use ashlar_types::Level;
use data_encoding::HEXLOWER;
use ring::digest;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Issuer {
    id: String,
    url: String,
    /// The URL that its users' ids are derived from. It differs after a renaming.
    first_url: String,
}

impl Document for Issuer {
    const KIND: &'static str = "identity-issuer";
    const NAME: &'static str = "issuer";
    fn id(&self) -> &str {
        &self.id
    }
}

fn hash(text: &str) -> String {
    HEXLOWER.encode(&digest::digest(&digest::SHA256, text.as_bytes()).as_ref()[..16])
}

fn derive_id(url: &str, subject: &str) -> String {
    hash(&format!("{} {url} {subject}", url.len()))
}

fn first_url<'a>(state: &'a State, url: &'a str) -> &'a str {
    state.get::<Issuer>(&hash(url)).map_or(url, |issuer| &issuer.first_url)
}

/// P1. The result has the form of other users' ids.
pub(super) fn user_id(state: &State, url: &str, subject: &str) -> String {
    derive_id(first_url(state, url), subject)
}

/// Whether both URLs lead to the same accounts.
pub fn have_same_users(state: &State, one: &str, other: &str) -> bool {
    first_url(state, one) == first_url(state, other)
}

/// Returns a disabled user who may be the same person: one with this subject at any issuer, or, for a newcomer, one with
/// this name. Subjects can change too, as pairwise ones do with the client's id.
pub(super) fn disabled_double<'a>(state: &'a State, subject: &str, newcomer: Option<&str>) -> Option<&'a User> {
    let by_subject = state.all::<Issuer>().filter_map(|issuer| state.get::<User>(&derive_id(&issuer.url, subject)));
    let is_namesake = |user: &User| user.name.split('~').next() == newcomer;
    let by_name = provider::users(state).filter(|user| is_namesake(user));
    by_subject.map(|user| &**user).chain(by_name).find(|user| !user.enabled)
}

/// Goes with each change of the provider. `new` is `None` for its removal.
pub fn record(draft: &mut Draft<'_>, level: Level, new: Option<&str>, renamed_from: Option<&str>) -> Result<(), Fault> {
    let state = draft.state();
    let old = provider::current(state).map(|provider| provider.settings.issuer.as_str());
    if level < Level::EIGHT {
        let admits_disabled = new.is_some() && new != old && provider::users(state).any(|user| !user.enabled);
        let what = match renamed_from {
            Some(_) => "Renaming the issuer",
            None if admits_disabled => "Another issuer would let the disabled users in again. Keeping them out",
            None => return Ok(()),
        };
        return Err(Fault::conflict(format!("{what} needs cluster level 8. Run `ashlar upgrade finish` first.")));
    }
    if let Some(url) = renamed_from.filter(|url| old != Some(url) && state.get::<Issuer>(&hash(url)).is_none()) {
        return Err(Fault::new(404, format!("{url} has not been an issuer of this cluster.")));
    }
    for url in old.into_iter().chain(new) {
        let origin = renamed_from.filter(|_| Some(url) == new).unwrap_or(url);
        draft.put(&Issuer { id: hash(url), url: url.to_owned(), first_url: first_url(state, origin).to_owned() });
    }
    Ok(())
}
