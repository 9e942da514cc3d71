//! The volumes attached to this gateway, as NBD sees them: under which names, for whom, and what it may ask beside their blocks.
//! A refusal calls a volume as the client did: who tries ids must not learn the names that the list hides from it.

use super::clearances::{Clearance, Clearances};
use super::in_use::InUse;
use super::pieces::ZeroSplitter;
use crate::clients::Clients;
use crate::guests::{self, Guests, Visit};
use crate::local_users::LocalUsers;
use crate::report::Who;
use ashlar_client::{ConnectionThread, Gateway, OpenError, OpenVolume};
use ashlar_driver_nbd::OpenError as Refusal;
use ashlar_driver_nbd::protocol::spec::{NBD_EINVAL, NBD_EIO, NBD_EPERM};
use ashlar_driver_nbd::protocol::{Failure, Snapshot};
use ashlar_driver_nbd::{Export, ExportEntry, ExportFuture, Exports, Later, Origin, Peer, Source};
use ashlar_types::control::AttachmentInfo;
use ashlar_types::export::ExportPolicy;
use ashlar_types::tenure::Tenure;
use ashlar_types::{BlockDevice, DiskName, StableId, VolumeId};
use ashlar_wire_control::ControlClientError;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, watch};

/// Before a volume's number. No name has a colon, so a name never leads to another volume than the one that has it.
const BY_ID: &str = "id:";
/// Before any other export name. For a client that cannot learn a new size, below a layer that knows the real one.
const UNBOUNDED: &str = "unbounded:";
/// Tools list all contexts when they only look at an export, and should get on while the metadata service is down.
const SNAPSHOTS_PATIENCE: Duration = Duration::from_secs(5);
/// For a newer access list of an open volume. Without an answer the one that is known counts.
const POLICY_PATIENCE: Duration = Duration::from_secs(1);
const NO_ANSWER: &str = "can't be opened: the metadata service does not answer";

#[derive(Clone)]
pub struct Volumes {
    pub gateway: Gateway,
    pub gateway_name: String,
    pub clients: Clients,
    pub clearances: Clearances,
    pub in_use: InUse,
    pub guests: Guests,
    pub users: LocalUsers,
}

impl Exports for Volumes {
    fn list<'a>(&'a self, peer: &'a Peer) -> ExportFuture<'a, Vec<ExportEntry>> {
        Box::pin(async {
            let mut attachments = self.gateway.list().await.map_err(unavailable)?;
            attachments.retain(|attachment| admits(&attachment.terms.policy, peer, &self.users));
            let barred = self.clearances.barred().await?;
            attachments
                .retain(|attachment| attachment.name.snapshot.is_some() || !barred.contains(&attachment.stable_id()));
            let describe = |attachment: &AttachmentInfo| match (&attachment.name.snapshot, attachment.read_only) {
                (Some(_), _) => "snapshot, read-only".to_owned(),
                (None, true) => "volume, read-only".to_owned(),
                (None, false) => "volume".to_owned(),
            };
            let entry = |attachment: AttachmentInfo| ExportEntry {
                name: attachment.name.to_string(),
                description: describe(&attachment),
            };
            Ok(attachments.into_iter().map(entry).collect())
        })
    }

    fn open<'a>(&'a self, asked: &'a str, peer: &'a Peer) -> ExportFuture<'a, Arc<dyn Export>> {
        Box::pin(async move {
            let (name, named) = Tenure::split(asked.strip_prefix(UNBOUNDED).unwrap_or(asked));
            let volume = match name.strip_prefix(BY_ID) {
                Some(rest) => self.open_by_id(rest, name, peer).await?,
                None if name.is_empty() => {
                    return Err(Refusal::Unknown("there is no default export: name a volume".to_owned()));
                }
                None => {
                    self.check_unopened(name, name, peer).await?;
                    self.gateway.open(name).await.map_err(|error| refusal(&error, error.to_string()))?
                }
            };
            let served = self.export(volume, asked, peer).await?;
            served.visit.check(named).await.map_err(|refusal| {
                tracing::info!(volume = %served.volume.name(), %peer, %refusal, "refused an NBD client");
                guest_refusal(asked, &refusal)
            })?;
            Ok(served as Arc<dyn Export>)
        })
    }
}

impl Volumes {
    /// `asked`: what the client has called it.
    pub async fn export(&self, volume: Arc<OpenVolume>, asked: &str, peer: &Peer) -> Result<Arc<Served>, Refusal> {
        check_access(&volume.policy(), volume.name(), asked, peer, &self.users)?;
        let clearance = self.clearances.get(&self.gateway, &volume, asked).await?;
        let (export, tls) = (volume.name().to_string(), peer.tls.is_some());
        let device = self.clients.metered(
            Who { export, protocol: "nbd".into(), peer: peer.to_string(), tls },
            Arc::new(ZeroSplitter(volume.clone())),
        );
        let disconnect = Mutex::new(self.in_use.add(&volume));
        let (gateway, in_use) = (self.gateway.clone(), self.in_use.clone());
        let thread = gateway.place(volume.name()).add_connection();
        let visit = self.guests.visit(asked, volume.name(), guests::tenure_of(&gateway, &volume), peer.source);
        let (peer, asked, users) = (peer.clone(), asked.to_owned(), self.users.clone());
        Ok(Arc::new(Served {
            thread,
            gateway,
            in_use,
            volume,
            device,
            peer,
            clearance,
            disconnect,
            asked,
            users,
            visit,
        }))
    }

    /// An opening takes the attachment over and starts a session, or keeps one alive, which is not for anybody to bring about.
    async fn check_unopened(&self, name: &str, asked: &str, peer: &Peer) -> Result<(), Refusal> {
        let Ok(name) = name.parse::<DiskName>() else { return Ok(()) };
        let policy = match self.gateway.policy_if_open(&name) {
            Some(known) if admits(&known, peer, &self.users) => return Ok(()),
            // It may have been put on the list just now.
            Some(known) => match tokio::time::timeout(POLICY_PATIENCE, self.ask_policy(&name)).await {
                Ok(Ok(policy)) => policy,
                Ok(Err(_)) | Err(_) => Some(known),
            },
            None => self.ask_policy(&name).await.map_err(|error| {
                tracing::info!(
                    volume = %name,
                    %peer,
                    %error,
                    "cannot open the NBD export: its access list is unavailable"
                );
                Refusal::Unavailable(format!("{asked} {NO_ANSWER}"))
            })?,
        };
        policy.map_or(Ok(()), |policy| check_access(&policy, &name, asked, peer, &self.users))
    }

    /// `None`: it is not attached here, and an opening says why.
    async fn ask_policy(&self, name: &DiskName) -> Result<Option<ExportPolicy>, ControlClientError> {
        let mut attachments = self.in_use.show(&name.volume).await?.into_iter().flat_map(|volume| volume.attachments);
        let ours = attachments.find(|attachment| attachment.name == *name && attachment.gateway == self.gateway_name);
        Ok(ours.map(|attachment| attachment.terms.policy))
    }

    /// `NUMBER` or `NUMBER@SNAPSHOT`.
    async fn open_by_id(&self, text: &str, asked: &str, peer: &Peer) -> Result<Arc<OpenVolume>, Refusal> {
        let (number, snapshot) = text.split_at(text.find('@').unwrap_or(text.len()));
        let unknown = || Refusal::Unknown(format!("no volume with the id {number:?} is attached to this gateway"));
        let id = VolumeId(number.parse().map_err(|_| unknown())?);
        let (id, name) = match self.gateway.name_of(id).await.map_err(unavailable)? {
            Some(name) => (StableId::of_first(id), name),
            // A volume that has moved also has its present id.
            None => {
                let mut attachments = self.gateway.list().await.map_err(unavailable)?.into_iter();
                attachments.find(|it| it.volume == id).map(|it| (it.stable_id(), it.name.volume)).ok_or_else(unknown)?
            }
        };
        let name = format!("{name}{snapshot}");
        self.check_unopened(&name, asked, peer).await?;
        let volume = self.gateway.open(&name).await.map_err(|error| {
            tracing::debug!(volume = %name, %peer, %error, "cannot open the NBD export by volume id");
            refusal(&error, format!("{asked} {}", nameless(&error)))
        })?;
        // The name may have gone to another volume meanwhile.
        if volume.stable_id() == id { Ok(volume) } else { Err(unknown()) }
    }
}

pub struct Served {
    /// First, so that the connection stops counting before anything else ends.
    visit: Visit,
    thread: ConnectionThread,
    gateway: Gateway,
    in_use: InUse,
    volume: Arc<OpenVolume>,
    /// The same, behind this connection's meter.
    device: Arc<dyn BlockDevice>,
    peer: Peer,
    clearance: Option<Clearance>,
    /// A clone would count as another connection.
    disconnect: Mutex<watch::Receiver<()>>,
    asked: String,
    users: LocalUsers,
}

impl Export for Served {
    fn name(&self) -> String {
        self.volume.name().to_string()
    }

    fn asked(&self) -> String {
        self.asked.clone()
    }

    fn on_chosen(&self) -> ExportFuture<'_, ()> {
        Box::pin(async { self.visit.record().await.map_err(|refusal| guest_refusal(&self.asked, &refusal)) })
    }

    fn on_left(&self) {
        self.visit.leave();
    }

    fn device(&self) -> Arc<dyn BlockDevice> {
        self.device.clone()
    }

    fn runtime(&self) -> Handle {
        self.thread.runtime().clone()
    }

    fn grant(&self) -> u64 {
        self.volume.session().0
    }

    fn caches_reads(&self) -> bool {
        self.volume.has_base()
    }

    fn snapshots(&self) -> ExportFuture<'_, Vec<Snapshot>> {
        Box::pin(async {
            let found = tokio::time::timeout(SNAPSHOTS_PATIENCE, self.gateway.earlier_snapshots(&self.volume)).await;
            let late = |_| Refusal::Unavailable("cannot list snapshots: the metadata service does not answer".into());
            let found = found.map_err(late)?.map_err(unavailable)?;
            Ok(found.into_iter().map(|(name, layer)| Snapshot { name: name.into(), layer }).collect())
        })
    }

    fn size(&self) -> u64 {
        self.volume.size()
    }

    fn learn_size(&self) -> Later<'_, ()> {
        Box::pin(self.in_use.learn_size(&self.volume))
    }

    fn is_resizable(&self) -> bool {
        self.volume.policy().resizable
    }

    fn is_unbounded(&self) -> bool {
        self.asked.starts_with(UNBOUNDED)
    }

    fn resize(&self, size: u64) -> Later<'_, Result<(), Failure>> {
        Box::pin(async move {
            if self.volume.is_fenced() || !self.is_resizable() {
                return Err(Failure::new(NBD_EPERM, "the export is no longer resizable"));
            }
            self.gateway.extend(&self.volume, size).await.map_err(|error| {
                let code = match &error {
                    ControlClientError::Refused(refusal) if refusal.is_failed_check() => NBD_EINVAL,
                    _ => NBD_EIO,
                };
                Failure { error: code, message: error.to_string().into() }
            })
        })
    }

    fn revoked(&self) -> Later<'_, ()> {
        Box::pin(async {
            let (mut terms, mut disconnect) = (self.volume.terms(), self.disconnect.lock().await);
            let withdrawn = async {
                match &self.clearance {
                    Some(clearance) => clearance.withdrawn().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                // It fails only without the volume, which is in `self`.
                _ = terms.wait_for(|terms| !admits(&terms.policy, &self.peer, &self.users)) => {}
                () = withdrawn => {}
                Ok(()) = disconnect.changed() => {}
            }
        })
    }
}

/// Who has attached it so has given it to a socket in the file system, and not to all that reach the gateway's port.
fn is_for_vhost_user_alone(policy: &ExportPolicy) -> bool {
    policy.vhost_user && !policy.names_clients()
}

fn admits(policy: &ExportPolicy, peer: &Peer, users: &LocalUsers) -> bool {
    !is_for_vhost_user_alone(policy) && peer.is_allowed(policy, |user| users.contains(user))
}

fn check_access(
    policy: &ExportPolicy,
    name: &DiskName,
    asked: &str,
    peer: &Peer,
    users: &LocalUsers,
) -> Result<(), Refusal> {
    if is_for_vhost_user_alone(policy) {
        return Err(Refusal::Forbidden(format!("{asked} is attached over vhost-user, and has no access list")));
    }
    if !admits(policy, peer, users) {
        tracing::info!(volume = %name, %peer, "an NBD client is not on the access list");
        let who = match (peer.origin, peer.source) {
            (Origin::Tcp(_), Source::Local { user, .. }) => format!("user {user} at {peer}"),
            (_, Source::Unknown) => format!("{peer}, whose user the gateway cannot learn through sock_diag,"),
            _ => peer.to_string(),
        };
        let advice = "see `ashlar volume access --help`";
        return Err(Refusal::Forbidden(format!("{who} is not on the access list of {asked}; {advice}")));
    }
    Ok(())
}

fn guest_refusal(asked: &str, refusal: &guests::Refusal) -> Refusal {
    let text = format!("{asked}: {refusal}");
    match refusal {
        guests::Refusal::OtherVolume => Refusal::Unknown(text),
        guests::Refusal::Outdated | guests::Refusal::Fenced(_) => Refusal::Forbidden(text),
        guests::Refusal::Unidentified(_) => Refusal::Unavailable(text),
    }
}

fn unavailable(error: ControlClientError) -> Refusal {
    Refusal::Unavailable(error.to_string())
}

/// The error's own text names the volume.
fn nameless(error: &OpenError) -> &'static str {
    match error {
        OpenError::Name(_) | OpenError::NotAttached { .. } => "is not attached to this gateway",
        OpenError::Fencing { .. } => "is still being taken over",
        OpenError::Fenced { .. } => "was fenced here: it was taken over or deleted; attach it again to use it",
        OpenError::Refused { .. } | OpenError::ShuttingDown => "can't be opened now",
        OpenError::Control { .. } => NO_ANSWER,
    }
}

fn refusal(error: &OpenError, text: String) -> Refusal {
    match error {
        OpenError::Name(_) | OpenError::NotAttached { .. } => Refusal::Unknown(text),
        OpenError::Fencing { .. } | OpenError::Fenced { .. } | OpenError::Refused { .. } => Refusal::Busy(text),
        OpenError::Control { .. } => Refusal::Unavailable(text),
        OpenError::ShuttingDown => Refusal::ShuttingDown,
    }
}
