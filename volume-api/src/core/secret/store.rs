//! What projects keep and order themselves. Who may do what is as in Barbican: members use all secrets of their project, administrators also delete
//! those of others, but read none.

use super::{Owner, Secret, sealer};
use crate::core::report::Binned;
use crate::core::volume::check_text;
use crate::core::{Caller, Draft, Fault, State, Time, Volume};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Of one content.
pub const CONTENT_BYTES_MAX: usize = 20_000;
/// Of all that a project keeps besides the keys of its volumes and backups: nobody shall fill the cluster's records.
const PROJECT_BYTES_MAX: usize = 1 << 20;
/// What a secret takes besides its content, at most.
const SECRET_BYTES: usize = 2048;
/// Of those whose time is over, in one change.
const FORGOTTEN_MAX: usize = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Symmetric,
    Public,
    Private,
    Certificate,
    Passphrase,
    #[default]
    Opaque,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContentType {
    #[serde(rename = "text/plain")]
    Text,
    #[serde(rename = "application/octet-stream")]
    Binary,
    #[serde(rename = "application/pkcs8")]
    Pkcs8,
}

impl ContentType {
    pub fn text(self) -> &'static str {
        match self {
            ContentType::Text => "text/plain",
            ContentType::Binary => "application/octet-stream",
            ContentType::Pkcs8 => "application/pkcs8",
        }
    }
}

/// In the clear, on its way in or out.
#[derive(Clone, PartialEq, Eq)]
pub struct Content(pub Vec<u8>);

impl std::fmt::Debug for Content {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Content").finish_non_exhaustive()
    }
}

/// What is to be kept.
#[derive(Clone, Debug)]
pub struct Store {
    pub id: String,
    pub name: Option<String>,
    pub kind: Kind,
    pub algorithm: Option<String>,
    pub bit_length: Option<u32>,
    pub mode: Option<String>,
    pub content_type: ContentType,
    pub expires_at: Option<Time>,
    pub is_ordered: bool,
    pub content: Content,
}

pub fn store(draft: &mut Draft<'_>, caller: &Caller, new: &Store) -> Result<(), Fault> {
    let (state, now) = (draft.state(), draft.now());
    [&new.name, &new.algorithm, &new.mode].into_iter().flatten().try_for_each(|text| check_text(text))?;
    if new.expires_at.is_some_and(|end| end <= now) {
        return Err(Fault::bad_request("'expiration' is before current time."));
    }
    let len = new.content.0.len();
    if len > CONTENT_BYTES_MAX {
        return Err(Fault::new(413, "Provided information too large to process."));
    }
    let (over, kept): (Vec<&Arc<Secret>>, Vec<&Arc<Secret>>) =
        state.of_project::<Secret>(&caller.project_id).partition(|secret| secret.is_over(now));
    let own = kept.into_iter().filter(|secret| secret.owner.is_none());
    let taken: usize = own.map(|secret| SECRET_BYTES + secret.sealed.bytes()).sum();
    if taken + SECRET_BYTES + len > PROJECT_BYTES_MAX {
        return Err(Fault::new(403, "Quota reached: the project has no space left for secrets."));
    }
    let secret = Secret {
        id: new.id.clone(),
        project_id: caller.project_id.clone(),
        user_id: caller.user_id.clone(),
        name: new.name.clone(),
        kind: new.kind,
        algorithm: new.algorithm.clone(),
        bit_length: new.bit_length,
        mode: new.mode.clone(),
        content_type: new.content_type,
        expires_at: new.expires_at,
        owner: None,
        scheme: None,
        is_ordered: new.is_ordered,
        sealed: sealer(draft)?.master.seal(&new.id, &new.content.0),
        created_at: now,
    };
    draft.put(&secret);
    // A clock that is ahead makes secrets look expired, so they are deleted only when their space is needed.
    let expired: usize = over.iter().map(|secret| SECRET_BYTES + secret.sealed.bytes()).sum();
    if taken + expired + SECRET_BYTES + len > PROJECT_BYTES_MAX {
        over.into_iter().take(FORGOTTEN_MAX).for_each(|secret| draft.delete::<Secret>(&secret.id));
    }
    Ok(())
}

impl Secret {
    /// It counts as gone.
    pub fn is_over(&self, now: Time) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }

    /// The key of a volume in the bin is kept, but nobody can fetch it until the volume is restored.
    pub fn is_in_bin(&self, state: &State) -> bool {
        matches!(&self.owner, Some(Owner::Volume(id)) if state.get::<Binned<Volume>>(id).is_some())
    }
}

fn not_there() -> Fault {
    Fault::new(404, "Secret not found.")
}

/// Whose time is not over. `may_all`: administrators may do it with those of other projects.
pub fn visible<'a>(
    state: &'a State,
    caller: &Caller,
    id: &str,
    now: Time,
    may_all: bool,
) -> Result<&'a Arc<Secret>, Fault> {
    known(state, caller, id, may_all).and_then(|secret| if secret.is_over(now) { Err(not_there()) } else { Ok(secret) })
}

fn known<'a>(state: &'a State, caller: &Caller, id: &str, may_all: bool) -> Result<&'a Arc<Secret>, Fault> {
    let secret = state.get::<Secret>(id).filter(|secret| !secret.is_in_bin(state)).ok_or_else(not_there)?;
    let is_own = !caller.project_id.is_empty() && caller.project_id == secret.project_id;
    // Barbican too tells strangers that there is one.
    match is_own || (may_all && caller.is_admin()) {
        true => Ok(secret),
        false => Err(Fault::forbidden("secret:get")),
    }
}

pub fn delete(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<(), Fault> {
    // Also one whose time is over: it may be the last that another master key has sealed (E2).
    let secret = known(draft.state(), caller, id, true)?;
    if let Some(owner) = &secret.owner {
        let owner = owner.text();
        return Err(Fault::conflict(format!(
            "This key is needed to read the data of {owner}, and is deleted together with that resource."
        )));
    }
    draft.delete::<Secret>(id);
    Ok(())
}

/// The key that an order of the project has made. Orders of others are not there.
pub fn ordered<'a>(state: &'a State, caller: &Caller, id: &str, now: Time) -> Result<&'a Arc<Secret>, Fault> {
    let secret = visible(state, caller, id, now, false).ok().filter(|secret| secret.is_ordered);
    secret.ok_or_else(|| Fault::new(404, "Order not found."))
}

/// Nobody asks for the order any more. What it has made stays.
pub fn forget_order(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<(), Fault> {
    let secret = ordered(draft.state(), caller, id, draft.now())?;
    draft.put(&Secret { is_ordered: false, ..(**secret).clone() });
    Ok(())
}

/// Of the one that has sealed the cluster's secrets, if there are any (E2).
pub fn name_of_master(state: &State) -> Option<&str> {
    state.all::<Secret>().next().map(|secret| secret.sealed_by())
}
