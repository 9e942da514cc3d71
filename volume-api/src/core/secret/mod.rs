//! Secrets, as the built-in key manager keeps them for projects: above all the keys of encrypted volumes. Their content is sealed (seal.rs).
//! E1: a key that the API makes belongs to one volume or backup; it begins and ends with that, in the same change. Whoever else needs it gets a copy.
//! E2: one master key has sealed all secrets of a cluster. An instance that has another one seals none.

pub mod seal;
mod store;

pub use store::{Content, ContentType, Kind, Store, delete, forget_order, name_of_master, ordered, store, visible};

use super::report::Binned;
use super::volume_type::Scheme;
use super::{Document, Draft, Fault, State, Time, Volume};
use seal::{KEY_BYTES_MAX, MasterKey, Sealed, Sealer};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    pub id: String,
    pub project_id: String,
    pub user_id: String,
    pub name: Option<String>,
    pub kind: Kind,
    pub algorithm: Option<String>,
    pub bit_length: Option<u32>,
    pub mode: Option<String>,
    pub content_type: ContentType,
    #[serde(default)]
    pub expires_at: Option<Time>,
    /// E1. `None`: it is the project's, which may delete it.
    #[serde(default)]
    pub owner: Option<Owner>,
    /// How volumes are encrypted with it. `None`: nobody has said.
    #[serde(default)]
    pub scheme: Option<Scheme>,
    /// The order by which it was made can still be asked for. It has the same id.
    #[serde(default)]
    pub is_ordered: bool,
    sealed: Sealed,
    pub created_at: Time,
}

/// By id, both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    Volume(String),
    Backup(String),
}

impl Owner {
    /// `volume ID`
    pub fn text(&self) -> String {
        match self {
            Owner::Volume(id) => format!("volume {id}"),
            Owner::Backup(id) => format!("backup {id}"),
        }
    }
}

impl Document for Secret {
    const KIND: &'static str = "secret";
    const NAME: &'static str = "Secret";
    fn id(&self) -> &str {
        &self.id
    }
    fn project(&self) -> Option<&str> {
        Some(&self.project_id)
    }
}

impl Secret {
    pub fn sealed_by(&self) -> &str {
        &self.sealed.by
    }

    /// `None`: it is not what was kept, or this is another master key.
    pub fn open(&self, master: &MasterKey) -> Option<Content> {
        master.open(&self.id, &self.sealed).map(Content)
    }
}

/// For whom a key is made or copied.
#[derive(Clone, Debug)]
pub struct Holder<'a> {
    /// Of the key. That of what needs it, or of the task or transfer by which it gets another one: so it is nobody else's.
    pub id: &'a str,
    pub project_id: &'a str,
    pub user_id: &'a str,
    pub owner: Option<Owner>,
}

impl Holder<'_> {
    fn secret(&self, scheme: Option<Scheme>, key: &Content, sealer: &Sealer<'_>, now: Time) -> Secret {
        let algorithm = scheme.as_ref().and_then(Scheme::algorithm).map(str::to_owned);
        Secret {
            id: self.id.to_owned(),
            project_id: self.project_id.to_owned(),
            user_id: self.user_id.to_owned(),
            name: Some(self.owner.as_ref().map_or_else(|| "image of a volume".to_owned(), Owner::text)),
            kind: Kind::Symmetric,
            algorithm,
            bit_length: u32::try_from(key.0.len() * 8).ok(),
            mode: None,
            content_type: ContentType::Binary,
            expires_at: None,
            owner: self.owner.clone(),
            scheme,
            is_ordered: false,
            sealed: sealer.master.seal(self.id, &key.0),
            created_at: now,
        }
    }
}

fn refusal(why: impl std::fmt::Display) -> Fault {
    Fault::bad_request(format!("Key manager error: {why}"))
}

/// E2.
fn sealer<'d, 'a>(draft: &'d Draft<'a>) -> Result<&'d Sealer<'a>, Fault> {
    let sealer = draft.sealer().ok_or_else(|| refusal("this instance of the API has no master key."))?;
    match name_of_master(draft.state()) {
        Some(name) if name != sealer.master.name() => Err(refusal(format!(
            "the master key of this API instance is not the one that encrypted the cluster's secrets.{}",
            advice_on_bin(draft.state())
        ))),
        _ => Ok(sealer),
    }
}

/// Volumes in the bin keep their keys, and no listing of the API shows them to whoever has lost the master key.
/// The advice names none of them, because they may belong to other projects.
fn advice_on_bin(state: &State) -> &'static str {
    if state.all::<Binned<Volume>>().all(|binned| binned.0.encryption_key_id.is_none()) {
        return "";
    }
    " If that key is lost, an operator must also purge the encrypted volumes in the bin with `ashlar bin purge NAME`."
}

fn open(draft: &Draft<'_>, id: &str) -> Result<Content, Fault> {
    let master = sealer(draft)?.master;
    let content = draft.state().get::<Secret>(id).and_then(|secret| secret.open(master));
    content.ok_or_else(|| refusal(format!("key {id} is missing or damaged.")))
}

pub fn make_key(draft: &mut Draft<'_>, holder: &Holder<'_>, scheme: Scheme) -> Result<(), Fault> {
    let sealer = sealer(draft)?;
    let random = sealer.key(holder.id);
    let key = scheme.key_bytes().and_then(|len| random.get(..len)).ok_or_else(|| {
        Fault::bad_request(format!(
            "Invalid volume type: Invalid encryption spec: it needs a cipher, such as aes-xts-plain64, and a key_size \
             of 8 to {} bits.",
            KEY_BYTES_MAX * 8
        ))
    })?;
    let secret = holder.secret(Some(scheme), &Content(key.to_vec()), sealer, draft.now());
    draft.put(&secret);
    Ok(())
}

/// `scheme`: of the copy; `None`: that of the original. Only the original's project may read it: who may copy volumes of others gets no keys by that.
pub fn copy_key(draft: &mut Draft<'_>, from: &str, holder: &Holder<'_>, scheme: Option<Scheme>) -> Result<(), Fault> {
    let project = draft.state().get::<Secret>(from).map(|secret| secret.project_id.clone());
    let project_id = project.as_deref().unwrap_or(holder.project_id);
    put_copy(draft, from, &Holder { project_id, ..holder.clone() }, scheme)
}

/// Another project is given what was encrypted with it.
pub fn hand_over_key(draft: &mut Draft<'_>, from: &str, holder: &Holder<'_>) -> Result<(), Fault> {
    put_copy(draft, from, holder, None)
}

fn put_copy(draft: &mut Draft<'_>, from: &str, holder: &Holder<'_>, scheme: Option<Scheme>) -> Result<(), Fault> {
    let key = open(draft, from)?;
    let scheme = scheme.or_else(|| scheme_of(draft.state(), from).cloned());
    let secret = holder.secret(scheme, &key, sealer(draft)?, draft.now());
    draft.put(&secret);
    Ok(())
}

/// Another cluster's, or this one's from before a loss.
pub fn take_key_in(draft: &mut Draft<'_>, key: &Secret, holder: &Holder<'_>) -> Result<(), Fault> {
    let sealer = sealer(draft)?;
    let content = key.open(sealer.master).ok_or_else(|| {
        let (needed, own) = (key.sealed_by(), sealer.master.name());
        refusal(format!("the key was encrypted with the master key {needed}, but this cluster has {own}."))
    })?;
    let secret = holder.secret(key.scheme.clone(), &content, sealer, draft.now());
    draft.put(&secret);
    Ok(())
}

/// Whether what was encrypted with the one can be read with the other.
pub fn are_same(draft: &Draft<'_>, one: &str, other: &str) -> Result<bool, Fault> {
    Ok(open(draft, one)? == open(draft, other)?)
}

/// How volumes are encrypted with a key, as far as anybody has said.
pub fn scheme_of<'a>(state: &'a State, id: &str) -> Option<&'a Scheme> {
    state.get::<Secret>(id)?.scheme.as_ref()
}
