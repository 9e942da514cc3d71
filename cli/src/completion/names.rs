//! Fetches the names of volumes and other objects for completion.

use crate::commands::protect::mirrored;
use crate::commands::snapshot;
use crate::control::Control;
use crate::dispatch::block_on;
use crate::error::CliError;
use ashlar_deploy::place::Place;
use ashlar_display::names::Names;
use ashlar_trust::Role;
use ashlar_trust::hosts::{HOSTS, Host};
use ashlar_types::{Name, OsdId};
use ashlar_wire_control::records::{self, Versioned};
use clap::Arg;
use std::any::TypeId;
use std::time::Duration;

/// The shell is blocked while the request runs.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Host,
    /// `host=NAME`
    HostSetting,
    /// `osd.3`, or `3` once a digit has been typed.
    Osd,
    Gateway,
    Pool,
    Mirror,
    Peer,
    Volume,
    Snapshot,
    /// Volumes, and a volume's snapshots once `@` has been typed.
    VolumeOrSnapshot,
}

impl Kind {
    /// Returns the kind of existing object that an argument of the command at `path` names.
    pub fn of(path: &str, arg: &Arg) -> Option<Kind> {
        let (noun, verb) = path.split_once(' ').unwrap_or((path, ""));
        match (noun, verb, arg.get_id().as_str()) {
            _ if arg.get_value_parser().type_id() == TypeId::of::<OsdId>() => Some(Kind::Osd),
            (_, "create" | "clone" | "import", "name") | ("host", "add", "name") => None,
            (_, _, "host" | "lose_host") | ("host", _, "name") => Some(Kind::Host),
            ("what-if", _, "lose") => Some(Kind::HostSetting),
            ("volume" | "qos", _, "gateway") => Some(Kind::Gateway),
            // That pool is in the peer's cluster.
            ("mirror", "enable" | "set", "pool") | ("mirror", "peer add" | "peer token", "name") => None,
            ("mirror", _, "peer") | ("mirror", "peer set" | "peer remove", "name") => Some(Kind::Peer),
            ("mirror", _, "name" | "names") => Some(Kind::Mirror),
            ("mirror", _, "volume" | "volumes") => Some(Kind::Volume),
            (_, _, "pool") | ("pool", _, "name") => Some(Kind::Pool),
            ("schedule" | "protection", _, "volumes") => Some(Kind::Volume),
            ("snapshot", "create", "disk") | ("snapshot", _, "volume" | "volumes") => Some(Kind::Volume),
            ("snapshot", _, "disk" | "snapshot" | "names") | ("volume", _, "source") => Some(Kind::Snapshot),
            ("volume", "attach" | "detach" | "access", "name")
            | ("volume" | "backup", _, "disk")
            | ("device", _, "name")
            | ("qos", "set" | "clear", "name") => Some(Kind::VolumeOrSnapshot),
            ("volume" | "qos" | "client" | "iscsi" | "nvme" | "explain", _, "name") => Some(Kind::Volume),
            _ => None,
        }
    }
}

/// Returns no names on any failure, because an error message would garble the line that is being typed.
pub fn starting_with(place: &Place, kind: Kind, prefix: &str) -> Vec<String> {
    let bounded = async { tokio::time::timeout(TIMEOUT, fetch(place, kind, prefix)).await.unwrap_or(Ok(Vec::new())) };
    let mut names = block_on(bounded).unwrap_or_default();
    names.retain(|name| name.starts_with(prefix));
    names.sort_unstable();
    names.dedup();
    names
}

async fn fetch(place: &Place, kind: Kind, prefix: &str) -> Result<Vec<String>, CliError> {
    let control = Control::new(place.mds_addresses()?, place.credentials(Role::Admin)?.as_deref())?;
    let volume = prefix.split_once('@').and_then(|(volume, _)| Name::new(volume).ok());
    Ok(match (kind, volume) {
        (Kind::Host, _) => hosts(&control).await?,
        (Kind::HostSetting, _) => hosts(&control).await?.iter().map(|host| format!("host={host}")).collect(),
        (Kind::Osd, _) => {
            let is_bare = prefix.starts_with(|c: char| c.is_ascii_digit());
            control
                .view()
                .await?
                .osds
                .keys()
                .map(|id| if is_bare { id.0.to_string() } else { id.to_string() })
                .collect()
        }
        (Kind::Gateway, _) => {
            ashlar_ops::gateway::list(&control).await?.into_iter().map(|gateway| gateway.name).collect()
        }
        (Kind::Pool, _) => control.pools().await?.iter().map(|pool| pool.name.to_string()).collect(),
        (Kind::Mirror, _) => {
            mirrored::list(&control, Default::default()).await?.mirrors.iter().map(|one| one.name.to_string()).collect()
        }
        (Kind::Peer, _) => {
            ashlar_mirror_link::peers(control.client()).await?.iter().map(|peer| peer.name.to_string()).collect()
        }
        (Kind::Volume, _) | (Kind::VolumeOrSnapshot, None) => {
            let volumes: String = control.volumes().await?.iter().map(|volume| format!("{}\n", volume.name)).collect();
            let mut names = Names::default();
            // Cluster names remain if the others cannot be read, and for a user who has begun to type one.
            if !prefix.starts_with("volume-") {
                let _ = tokio::time::timeout(TIMEOUT / 2, names.fetch(&control, &volumes)).await;
            }
            names.replace(&volumes).lines().map(str::to_owned).collect()
        }
        (Kind::Snapshot | Kind::VolumeOrSnapshot, volume) => {
            snapshot::list(&control, volume).await?.iter().map(|found| snapshot::disk_name(found).to_string()).collect()
        }
    })
}

/// The hosts of the OSDs, and those that have joined. A cluster without a CA records none of the latter.
async fn hosts(control: &Control) -> Result<Vec<String>, CliError> {
    let joined: Vec<Versioned<Host>> = records::all(control.client(), HOSTS).await.unwrap_or_default();
    let of_osds = control.view().await?.osds.into_values().map(|osd| osd.host);
    Ok(of_osds.chain(joined.into_iter().map(|host| host.value.name.to_string())).collect())
}
