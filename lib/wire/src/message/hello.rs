//! How a connection begins: who calls, whom it means, and what a client may do.

#[cfg(doc)]
use super::LayersRequest;
use ashlar_types::capability::Signature;
use ashlar_types::control::AttachGrant;
use ashlar_types::{AttachmentId, BootId, ClusterId, Generation, OsdId, PoolId, SessionId, VolumeId};

/// The first message on every connection; nothing else is taken before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub cluster: ClusterId,
    /// The OSD that the caller means to reach.
    pub to: OsdId,
    pub from: PeerHello,
    /// Rises with each connection that the same process opens to the same OSD. Older connections are closed, and what
    /// is still in them is refused (R10).
    pub connection: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerHello {
    Osd { id: OsdId, boot: BootId },
    Client(ClientHello),
}

/// What a gateway may do, as the metadata service granted it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientHello {
    pub session: SessionId,
    pub volume: VolumeId,
    pub attachment: AttachmentId,
    pub generation: Generation,
    pub read_only: bool,
}

impl From<&AttachGrant> for ClientHello {
    fn from(grant: &AttachGrant) -> ClientHello {
        let AttachGrant { session, volume, attachment, generation, read_only, .. } = *grant;
        ClientHello { session, volume, attachment, generation, read_only }
    }
}

/// Takes the place of [`Hello`] once the cluster has keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedHello {
    pub hello: Hello,
    /// Of a client; an OSD has none.
    pub scope: Option<Scope>,
    pub signature: Signature,
}

/// What a capability limits beyond [`ClientHello`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scope {
    /// Only the PGs of the volume's pool know its floor.
    pub pool: PoolId,
    /// Nothing but [`LayersRequest`]s.
    pub layers_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloReply {
    pub osd: OsdId,
    pub boot: BootId,
    pub status: HelloStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HelloStatus {
    Welcome,
    WrongCluster,
    /// This is another OSD than was meant.
    WrongOsd,
    /// A newer connection or a newer boot of the same peer is known.
    Stale,
    /// Not ready to serve yet (mounting, or waiting for the view or for keys); try again.
    Starting,
    /// The signature is missing or wrong.
    Denied,
    /// The key that signed is no longer valid: renew the capability.
    Expired,
}
