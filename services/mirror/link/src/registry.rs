//! A cluster's key, endpoint, peers and tokens, and the rules for changing them. No I/O.

use crate::tls::{ClusterKey, Identity};
use crate::token::Secret;
use crate::{LinkError, Peer, Refusal};
use ashlar_trust::Fingerprint;
use ashlar_types::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Peers and unused tokens. All their records fit into one reply of the metadata service.
const NAMES_MAX: usize = 64;

/// What the inviting cluster stores of a token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Invitation {
    /// The name that the invited cluster gets.
    pub name: Name,
    /// Seconds since 1970.
    pub expires_at: u64,
    pub(crate) secret_hash: Fingerprint,
    /// Whether the present peer of this name has redeemed the token.
    pub(crate) is_used: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Registry {
    pub(crate) key: Option<ClusterKey>,
    pub(crate) endpoint: Option<String>,
    pub(crate) peers: BTreeMap<Name, Peer>,
    pub(crate) invitations: BTreeMap<Name, Invitation>,
}

impl Peer {
    pub(crate) fn identity(&self) -> Identity {
        Identity { cluster: self.cluster, certificate: self.certificate }
    }
}

impl Registry {
    pub(crate) fn key(&self) -> Result<&ClusterKey, LinkError> {
        self.key.as_ref().ok_or(LinkError::NoEndpoint)
    }

    pub(crate) fn peer(&self, name: &Name) -> Result<&Peer, LinkError> {
        self.peers.get(name).ok_or_else(|| LinkError::UnknownPeer(name.clone()))
    }

    pub(crate) fn authenticate(&self, caller: Identity) -> Result<&Peer, Refusal> {
        self.peers.values().find(|peer| peer.identity() == caller).ok_or(Refusal::NotPaired)
    }

    pub(crate) fn invite(&mut self, invitation: Invitation, replace: bool) -> Result<(), LinkError> {
        self.check_name(&invitation.name, replace)?;
        self.invitations.insert(invitation.name.clone(), invitation);
        Ok(())
    }

    /// The inviting side of a pairing. The cluster that has used a token may repeat that, which changes nothing.
    pub(crate) fn redeem(
        &mut self,
        secret: &Secret,
        caller: Identity,
        address: &str,
        now: u64,
    ) -> Result<Peer, Refusal> {
        let hash = Fingerprint::of(secret);
        let invitation = self.invitations.values().find(|invitation| invitation.secret_hash == hash);
        let invitation = invitation.cloned().ok_or(Refusal::UnknownToken)?;
        let name = invitation.name.clone();
        if invitation.is_used {
            return self.peers.get(&name).filter(|peer| peer.identity() == caller).cloned().ok_or(Refusal::UsedToken);
        }
        if now >= invitation.expires_at {
            return Err(Refusal::ExpiredToken);
        }
        if self.is_own(caller) {
            return Err(Refusal::SameCluster);
        }
        if let Some(other) = self.other_name(caller, &name) {
            return Err(Refusal::AlreadyPaired(other));
        }
        self.invitations.insert(name.clone(), Invitation { is_used: true, ..invitation });
        Ok(self.pin(&name, caller, address, now).clone())
    }

    /// The invited side of a pairing.
    pub(crate) fn accept(
        &mut self,
        name: &Name,
        inviter: Identity,
        address: &str,
        replace: bool,
        now: u64,
    ) -> Result<&mut Peer, LinkError> {
        if self.is_own(inviter) {
            return Err(LinkError::OwnToken);
        }
        if let Some(other) = self.other_name(inviter, name) {
            return Err(LinkError::AlreadyPaired(other));
        }
        self.check_name(name, replace || self.authenticate(inviter).is_ok())?;
        // An outstanding token for this name would let its holder replace the new peer.
        self.invitations.remove(name);
        Ok(self.pin(name, inviter, address, now))
    }

    pub(crate) fn remove(&mut self, name: &Name) -> Result<(), LinkError> {
        match (self.peers.remove(name), self.invitations.remove(name)) {
            (None, None) => Err(LinkError::UnknownPeer(name.clone())),
            _ => Ok(()),
        }
    }

    /// A replaced peer keeps its settings.
    fn pin(&mut self, name: &Name, identity: Identity, address: &str, now: u64) -> &mut Peer {
        let old = self.peers.remove(name);
        self.peers.entry(name.clone()).or_insert(Peer {
            name: name.clone(),
            cluster: identity.cluster,
            certificate: identity.certificate,
            address: address.to_owned(),
            paired_at: old.as_ref().filter(|old| old.identity() == identity).map_or(now, |old| old.paired_at),
            bandwidth: old.as_ref().and_then(|old| old.bandwidth),
            pool: old.and_then(|old| old.pool),
        })
    }

    fn is_own(&self, other: Identity) -> bool {
        self.key.as_ref().is_some_and(|key| key.identity().cluster == other.cluster)
    }

    fn other_name(&self, other: Identity, name: &Name) -> Option<Name> {
        self.peers
            .values()
            .find(|peer| peer.cluster == other.cluster && peer.name != *name)
            .map(|peer| peer.name.clone())
    }

    fn check_name(&self, name: &Name, may_exist: bool) -> Result<(), LinkError> {
        if name.as_str().len() > Peer::NAME_BYTES_MAX {
            return Err(LinkError::Invalid(format!(
                "a peer's name can have at most {} characters",
                Peer::NAME_BYTES_MAX
            )));
        }
        if !may_exist && self.peers.contains_key(name) {
            return Err(LinkError::NameTaken(name.clone()));
        }
        let invited = self.invitations.keys().filter(|invited| !self.peers.contains_key(invited));
        if invited.chain(self.peers.keys()).filter(|other| *other != name).count() >= NAMES_MAX {
            return Err(LinkError::Invalid(format!(
                "a cluster can have at most {NAMES_MAX} peers and unused tokens; remove one with `ashlar mirror peer remove`"
            )));
        }
        Ok(())
    }
}
