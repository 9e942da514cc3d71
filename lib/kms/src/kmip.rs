//! Master keys in a KMIP server. Each is an AES-256 key that is found by its name, and fetched for each use.

mod connection;

use crate::{KmsError, name};
use ashlar_seal::Key;
use ashlar_types::encryption::KmipStore;
use connection::Connection;
use kmip_protocol::types::common::{
    AttributeName, AttributeValue, CryptographicAlgorithm, CryptographicUsageMask, KeyFormatType, KeyMaterial,
    ObjectType, RevocationReasonCode, State, UniqueIdentifier,
};
use kmip_protocol::types::request::{Attribute, Name, RequestPayload, RevocationReason, TemplateAttribute};
use kmip_protocol::types::response::{ManagedObject, ResponsePayload};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Wrap,
    Unwrap,
}

/// The connection for one call.
pub(crate) struct Kmip(Connection);

impl Kmip {
    pub async fn connect(store: &KmipStore) -> Result<Kmip, KmsError> {
        Connection::open(store).await.map(Kmip)
    }

    pub async fn create(&mut self, name: &str) -> Result<(), KmsError> {
        let marker = name::marker(name);
        if self.find(&marker).await?.is_empty() {
            self.create_inactive(&marker).await?;
        }
        let id = self.create_inactive(name).await?;
        self.0.call("activate a key", RequestPayload::Activate(Some(id))).await?;
        // A server may refuse to hand out keys, and then this one must not become the master key.
        self.key(name, Purpose::Wrap).await.map(drop)
    }

    pub async fn key(&mut self, name: &str, purpose: Purpose) -> Result<Key, KmsError> {
        const ACTION: &str = "return a key";
        let store = self.0.server.clone();
        let missing = || KmsError::KeyMissing { store: store.clone(), name: name.to_owned() };
        let (id, state) = match &self.find(name).await?[..] {
            [] => return Err(missing()),
            [found] => found.clone(),
            _ => return Err(self.0.failure(ACTION, format!("several keys are named {name}"))),
        };
        // KMIP lets a revoked key open what it has protected, but protect nothing new.
        if purpose == Purpose::Wrap && state != State::Active {
            return Err(KmsError::Inactive { store, name: name.to_owned() });
        }
        let request = RequestPayload::Get(Some(id), Some(KeyFormatType::Raw), None, None);
        if let ResponsePayload::Get(reply) = self.0.call(ACTION, request).await?.ok_or_else(missing)?
            && let ManagedObject::SymmetricKey(key) = reply.cryptographic_object
            && let KeyMaterial::Bytes(bytes) = key.key_block.key_value.key_material
            && let Ok(bytes) = bytes.try_into()
        {
            return Ok(Key::new(bytes));
        }
        Err(self.0.failure(ACTION, format!("{name} is not a raw key of 256 bits")))
    }

    pub async fn destroy(&mut self, name: &str) -> Result<(), KmsError> {
        let (found, marker) = (self.find(name).await?, name::marker(name));
        // A server hides the keys of other clients, so the wrong certificate also finds nothing.
        if found.is_empty() && self.find(&marker).await?.is_empty() {
            return Err(KmsError::Unconfirmed { store: self.0.server.clone(), name: name.to_owned(), marker });
        }
        for (id, state) in found {
            if state == State::Active {
                let reason = RevocationReason(RevocationReasonCode::CessationOfOperation, None);
                self.0.call("revoke a key", RequestPayload::Revoke(Some(id.clone()), reason, None)).await?;
            }
            self.0.call("destroy a key", RequestPayload::Destroy(Some(id))).await?;
        }
        if self.find(name).await?.is_empty() { Ok(()) } else { Err(self.0.failure("destroy a key", "it still exists")) }
    }

    async fn create_inactive(&mut self, name: &str) -> Result<UniqueIdentifier, KmsError> {
        const ACTION: &str = "create a key";
        let attributes = TemplateAttribute::new(vec![
            Attribute::CryptographicAlgorithm(CryptographicAlgorithm::AES),
            Attribute::CryptographicLength(256),
            Attribute::CryptographicUsageMask(CryptographicUsageMask::Encrypt | CryptographicUsageMask::Decrypt),
            Attribute::Name(name.to_owned()),
        ]);
        match self.0.call(ACTION, RequestPayload::Create(ObjectType::SymmetricKey, attributes)).await? {
            Some(ResponsePayload::Create(reply)) => Ok(reply.unique_identifier),
            _ => Err(self.0.unexpected(ACTION)),
        }
    }

    /// The names of the symmetric keys that this client can see.
    pub async fn list(&mut self) -> Result<Vec<String>, KmsError> {
        let found = self.locate(Attribute::ObjectType(ObjectType::SymmetricKey)).await?;
        Ok(found.into_iter().flat_map(|(_, _, names)| names).collect())
    }

    /// Returns the keys with exactly this name.
    async fn find(&mut self, name: &str) -> Result<Vec<(UniqueIdentifier, State)>, KmsError> {
        let mut found = Vec::new();
        for (id, state, names) in self.locate(Attribute::Name(name.to_owned())).await? {
            // Acting on a loose match could destroy the key of another cluster.
            if !names.iter().any(|it| it == name) {
                return Err(self.0.unexpected("find a key"));
            }
            found.push((id, state));
        }
        Ok(found)
    }

    /// Returns the matching objects with their names, except destroyed ones, which some servers still list.
    async fn locate(&mut self, filter: Attribute) -> Result<Vec<(UniqueIdentifier, State, Vec<String>)>, KmsError> {
        const ACTION: &str = "find a key";
        let ids = match self.0.call(ACTION, RequestPayload::Locate(vec![filter])).await? {
            Some(ResponsePayload::Locate(reply)) => reply.unique_identifiers,
            Some(_) => return Err(self.0.unexpected(ACTION)),
            None => Vec::new(),
        };
        let mut found = Vec::new();
        for id in ids {
            let wanted = ["Name", "State"].map(|attribute| AttributeName(attribute.to_owned())).into();
            let attributes =
                match self.0.call(ACTION, RequestPayload::GetAttributes(Some(id.clone()), Some(wanted))).await? {
                    Some(ResponsePayload::GetAttributes(reply)) => reply.attributes.unwrap_or_default(),
                    Some(_) => return Err(self.0.unexpected(ACTION)),
                    None => continue,
                };
            let (mut names, mut state) = (Vec::new(), None);
            for attribute in attributes {
                match attribute.value {
                    AttributeValue::Name(Name(value, _)) => names.push(value.0),
                    AttributeValue::State(value) => state = Some(value),
                    _ => {}
                }
            }
            match state {
                Some(State::Destroyed | State::DestroyedCompromised) => {}
                Some(state) => found.push((id, state, names)),
                None => return Err(self.0.unexpected(ACTION)),
            }
        }
        Ok(found)
    }
}
