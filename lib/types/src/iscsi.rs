//! iSCSI as the cluster keeps it: which volumes are targets and for whom, and where gateways listen. As records (records.rs), since commands, gateways and the
//! volume API all change them, and the metadata service has nothing to decide about them.
//!
//! T1: a volume's target has one name and one identity as long as the volume exists, whichever gateway serves it.

use crate::{BootId, ClusterId, Name, StableId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Keys of records begin so; the rest is the target's name, or the gateway's.
pub const TARGETS: &str = "iscsi-target/";
pub const GATEWAYS: &str = "iscsi-gateway/";
/// What SCSI calls persistent reservations, by the target's name. The front end's own format.
pub const RESERVATIONS: &str = "iscsi-reservations/";
/// Who is logged in, by the gateway's name.
pub const SESSIONS: &str = "iscsi-sessions/";

/// Among a target's initiators while a host has its volume over NBD; without it the gateway serves the volume over iSCSI alone. Nobody can log
/// in by it: initiators' names are taken in small letters (RFC 7143, 4.2.7.2).
pub const NBD_HOSTS: &str = "NBD";

/// The CHAP user of a target whose operator has named none.
pub const DEFAULT_USER: &str = "ashlar";

/// RFC 7143, 4.2.7.1.
pub const NAME_BYTES_MAX: usize = 223;

/// A volume that initiators reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IscsiTarget {
    /// Its iSCSI name: [`target_name`].
    pub name: String,
    pub volume: StableId,
    pub volume_name: Name,
    /// Those that serve it. The first one has the volume now: its attachment and this order change together. A command that comes to another one takes it there.
    pub gateways: Vec<String>,
    /// How often another gateway has taken the volume.
    #[serde(default)]
    pub tenure: u64,
    /// Who may log in.
    pub initiators: Vec<IscsiInitiator>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IscsiInitiator {
    /// `None`: any that has no entry of its own.
    pub name: Option<String>,
    /// How it proves that it is that; `None`: it needn't.
    pub login: Option<IscsiLogin>,
    /// By what the target proves itself, if the initiator wants to know; only beside a `login`, and with another secret.
    #[serde(default)]
    pub mutual: Option<IscsiLogin>,
    /// The operator has asked for a target that any host may use, so health does not warn of it. From level 8.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open: bool,
}

impl IscsiInitiator {
    /// Whether it admits a host of any name without a secret.
    pub fn admits_any_host(&self) -> bool {
        self.name.is_none() && self.login.is_none()
    }
}

/// What CHAP (RFC 1994) proves. Never printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IscsiLogin {
    pub user: String,
    pub secret: String,
}

impl fmt::Debug for IscsiLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IscsiLogin").field("user", &self.user).finish_non_exhaustive()
    }
}

/// Where a gateway serves targets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IscsiGateway {
    pub name: String,
    /// Of the process that said so last.
    pub boot: BootId,
    /// `HOST:PORT`
    pub address: String,
    /// Of its portals, and of its ports for SCSI: 1 to 65535, another one at each gateway.
    pub group: u16,
}

/// Who is logged in at a gateway, as its process `boot` said last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IscsiSessions {
    pub gateway: String,
    pub boot: BootId,
    /// The first [`SESSIONS_MAX`](IscsiSessions::SESSIONS_MAX) of them.
    pub sessions: Vec<IscsiSession>,
    pub total: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IscsiSession {
    pub target: String,
    pub initiator: String,
    /// `HOST:PORT` of the initiator.
    pub address: String,
    /// Seconds since 1970.
    pub since: u64,
}

impl IscsiSessions {
    /// So many fit into a record, however long their names are.
    pub const SESSIONS_MAX: usize = 400;
}

impl IscsiTarget {
    pub fn is_at(&self, gateway: &str) -> bool {
        self.gateways.first().is_some_and(|first| first == gateway)
    }

    /// As it is when `gateway` has taken the volume.
    #[must_use]
    pub fn moved_to(&self, gateway: &str) -> IscsiTarget {
        let others = self.gateways.iter().filter(|other| *other != gateway);
        let gateways = std::iter::once(gateway).chain(others.map(String::as_str)).map(str::to_owned).collect();
        IscsiTarget { gateways, tenure: self.tenure + 1, ..self.clone() }
    }

    /// The entry that counts for who calls himself so.
    pub fn entry(&self, initiator: &str) -> Option<&IscsiInitiator> {
        let of = |name: Option<&str>| self.initiators.iter().find(move |entry| entry.name.as_deref() == name);
        of(Some(initiator)).or_else(|| of(None))
    }
}

/// T1. The volume's own name may have letters that an iSCSI name may not (RFC 7143, 4.2.7.2).
pub fn target_name(cluster: ClusterId, volume: StableId) -> String {
    format!("iqn.2026-12.io.ashlar:{:016x}:volume-{}", folded(cluster), volume.0)
}

/// T1: the identifier by which hosts see that two paths lead to the same disk, of the form NAA 6 (SPC-4, 7.8.6.6.5). The company's part has the bit that
/// says that nobody has assigned it.
pub fn unit_id(cluster: ClusterId, volume: StableId) -> [u8; 16] {
    const COMPANY: u128 = 0x02_A5_41;
    let ours = u128::from(folded(cluster)) & ((1 << 36) - 1);
    (6 << 124 | COMPANY << 100 | ours << 64 | u128::from(volume.0)).to_be_bytes()
}

fn folded(cluster: ClusterId) -> u64 {
    let [low, high] =
        [cluster.0, cluster.0 >> 64].map(|half| u64::try_from(half & u128::from(u64::MAX)).expect("64 bits"));
    low ^ high
}

/// How many gateways serve a volume, where there are so many: a host tries each path at every login, those to gateways that are down too.
pub const PATHS: usize = 2;

/// Those that are to serve a volume: `first`, which has it, and others by turns, so that each has about as many.
pub fn gateways_for(volume: StableId, first: &str, known: &[IscsiGateway]) -> Vec<String> {
    let mut others: Vec<&str> = known.iter().filter(|g| !g.address.is_empty()).map(|g| g.name.as_str()).collect();
    others.retain(|name| *name != first);
    others.sort_unstable();
    let turn = if others.is_empty() { 0 } else { volume.0 % others.len() as u64 };
    others.rotate_left(usize::try_from(turn).expect("less than their number"));
    std::iter::once(first).chain(others).take(PATHS).map(str::to_owned).collect()
}

/// What an iSCSI name looks like: `iqn.`, `eui.` or `naa.`, in small letters (RFC 7143, 4.2.7).
pub fn is_name(text: &str) -> bool {
    let rest = ["iqn.", "eui.", "naa."].iter().find_map(|kind| text.strip_prefix(kind));
    let is_allowed = |c: char| {
        !c.is_ascii_uppercase() && (c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | ':') || !c.is_ascii())
    };
    text.len() <= NAME_BYTES_MAX && rest.is_some_and(|rest| !rest.is_empty() && rest.chars().all(is_allowed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_known_by_its_cluster_and_volume() {
        let cluster = ClusterId(0x1234_5678_9abc_def0_0000_0000_0000_0001);
        let name = target_name(cluster, StableId(17));
        assert_eq!(name, "iqn.2026-12.io.ashlar:123456789abcdef1:volume-17");
        assert!(is_name(&name));
        let id = unit_id(cluster, StableId(17));
        assert_eq!(u128::from_be_bytes(id), 0x602a_5418_9abc_def1_0000_0000_0000_0011);
    }

    #[test]
    fn an_initiator_has_its_own_entry_before_the_one_for_all() {
        let entry = |name: Option<&str>, user: &str| IscsiInitiator {
            name: name.map(str::to_owned),
            login: Some(IscsiLogin { user: user.to_owned(), secret: "s3cret".to_owned() }),
            ..IscsiInitiator::default()
        };
        let mut target = IscsiTarget {
            name: "iqn.t".into(),
            volume: StableId(1),
            volume_name: Name::new("v").expect("a name"),
            gateways: vec![],
            tenure: 0,
            initiators: vec![entry(None, "all"), entry(Some("iqn.a"), "a")],
        };
        let user = |target: &IscsiTarget, name| target.entry(name).and_then(|e| Some(e.login.as_ref()?.user.clone()));
        assert_eq!((user(&target, "iqn.a"), user(&target, "iqn.b")), (Some("a".into()), Some("all".into())));
        assert!(!format!("{target:?}").contains("s3cret"));
        target.initiators.remove(0);
        assert_eq!(target.entry("iqn.b"), None);
    }

    #[test]
    fn volumes_are_spread_over_the_gateways_that_serve_iscsi() {
        let gateway = |name: &str, address: &str| IscsiGateway {
            name: name.into(),
            boot: BootId(1),
            address: address.into(),
            group: 1,
        };
        let known = ["c", "a", "b"].map(|name| gateway(name, "h:3260"));
        let paths = |volume| gateways_for(StableId(volume), "a", &known);
        assert_eq!((paths(2), paths(3)), (vec!["a".into(), "b".into()], vec!["a".into(), "c".into()]));
        assert_eq!(gateways_for(StableId(2), "a", &[gateway("a", "h:1"), gateway("b", "")]), ["a"]);
    }

    #[test]
    fn names_have_a_kind_and_small_letters() {
        for good in ["iqn.1993-08.org.debian:01:abc", "eui.02004567a425678d", "naa.52004567ba64678d"] {
            assert!(is_name(good), "{good}");
        }
        for bad in
            ["", "iqn.", "host", "iqn.1993-08.org.Debian:x", "iqn.a b", "iqn.a/b", &format!("iqn.{}", "x".repeat(220))]
        {
            assert!(!is_name(bad), "{bad}");
        }
    }
}
