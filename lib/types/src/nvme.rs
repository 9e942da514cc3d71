//! NVMe/TCP subsystems as the cluster stores them.
//!
//! A subsystem is a target record ([`IscsiTarget`]) whose name is an NQN. It has the key that the volume's iSCSI target
//! would have, so a volume cannot be served over both protocols, and every operation that ends, moves or renames a
//! target applies to subsystems too.

use crate::iscsi::{self, IscsiInitiator, IscsiLogin, IscsiTarget};
use crate::{ClusterId, StableId};
use base64::prelude::{BASE64_STANDARD, Engine};
use std::fmt;
use std::str::FromStr;

/// The prefix of the records of NVMe/TCP ports, by the gateway's name. Their values are [`iscsi::IscsiGateway`].
pub const GATEWAYS: &str = "nvme-gateway/";
pub const DISCOVERY_NQN: &str = "nqn.2014-08.org.nvmexpress.discovery";
pub const NQN_BYTES_MAX: usize = 223;

/// The protocol that a target record is served with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fabric {
    #[default]
    Iscsi,
    Nvme,
}

impl Fabric {
    pub fn of(target: &IscsiTarget) -> Fabric {
        if target.name.starts_with("nqn.") { Fabric::Nvme } else { Fabric::Iscsi }
    }

    /// The prefix of the records that say where gateways listen.
    pub fn gateways_prefix(self) -> &'static str {
        match self {
            Fabric::Iscsi => iscsi::GATEWAYS,
            Fabric::Nvme => GATEWAYS,
        }
    }

    /// The IQN or NQN of a volume.
    pub fn target_name(self, cluster: ClusterId, volume: StableId) -> String {
        let iqn = iscsi::target_name(cluster, volume);
        match self {
            Fabric::Iscsi => iqn,
            Fabric::Nvme => iqn.replacen("iqn.", "nqn.", 1),
        }
    }
}

impl fmt::Display for Fabric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Fabric::Iscsi => "iSCSI",
            Fabric::Nvme => "NVMe/TCP",
        })
    }
}

/// The name in the keys of a target's records, and in client statistics. It is the IQN for both protocols.
pub fn record_name(target: &str) -> String {
    target.strip_prefix("nqn.").map_or_else(|| target.to_owned(), |rest| format!("iqn.{rest}"))
}

/// The namespace's NGUID, which is also its UUID.
pub fn namespace_id(cluster: ClusterId, volume: StableId) -> [u8; 16] {
    iscsi::unit_id(cluster, volume)
}

/// Unlike iSCSI names, NQNs are compared with their case.
pub fn is_nqn(text: &str) -> bool {
    let is_allowed = |c: char| !c.is_whitespace() && !c.is_control();
    let rest = text.strip_prefix("nqn.").unwrap_or_default();
    text.len() <= NQN_BYTES_MAX && !rest.is_empty() && rest.chars().all(is_allowed)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    DhChap,
    Tls,
}

impl KeyKind {
    fn prefix(self) -> &'static str {
        match self {
            KeyKind::DhChap => "DHHC-1",
            KeyKind::Tls => "NVMeTLSkey-1",
        }
    }
}

/// A DH-HMAC-CHAP secret or a configured TLS key, in the formats of `nvme gen-dhchap-key` and `nvme gen-tls-key`.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    pub kind: KeyKind,
    /// The hash that transforms the key: 0 for none, and 1 to 3 for SHA-256, SHA-384 and SHA-512.
    pub hash: u8,
    pub bytes: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("the key must have the form DHHC-1:NN:BASE64: or NVMeTLSkey-1:NN:BASE64:")]
    Format,
    #[error("the key's length does not match its hash function")]
    Length,
    #[error("the key's checksum is wrong; it may have been copied incompletely")]
    Checksum,
}

impl Key {
    pub fn new(kind: KeyKind, random: [u8; 32]) -> Key {
        Key { kind, hash: 1, bytes: random.into() }
    }

    /// Not `Display`, so that a key cannot reach a log by accident.
    pub fn text(&self) -> String {
        let encoded = BASE64_STANDARD.encode([&self.bytes[..], &checksum(&self.bytes)].concat());
        format!("{}:{:02}:{encoded}:", self.kind.prefix(), self.hash)
    }
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    (crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, bytes) as u32).to_le_bytes()
}

impl FromStr for Key {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Key, KeyError> {
        let [prefix, hash, encoded, ""] = text.split(':').collect::<Vec<_>>()[..] else { return Err(KeyError::Format) };
        let kind = [KeyKind::DhChap, KeyKind::Tls].into_iter().find(|kind| kind.prefix() == prefix);
        let (Some(kind), Ok(hash), Ok(decoded)) = (kind, hash.parse(), BASE64_STANDARD.decode(encoded)) else {
            return Err(KeyError::Format);
        };
        let (bytes, sum) = decoded.split_last_chunk().ok_or(KeyError::Length)?;
        if !matches!((kind, hash, bytes.len()), (_, 0 | 1, 32) | (_, 0 | 2, 48) | (KeyKind::DhChap, 0 | 3, 64)) {
            return Err(KeyError::Length);
        }
        (*sum == checksum(bytes)).then(|| Key { kind, hash, bytes: bytes.into() }).ok_or(KeyError::Checksum)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// What a host must prove to a subsystem. The default requires nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostKeys {
    /// The host's DH-HMAC-CHAP secret.
    pub host: Option<Key>,
    /// The controller's secret for bidirectional authentication. It needs `host`.
    pub controller: Option<Key>,
    pub tls: Option<Key>,
}

impl HostKeys {
    /// Stores the keys in the fields of CHAP. An older command line that rewrites the record would drop a new field,
    /// and so open the subsystem. The user names say which kinds of keys there are.
    pub fn entry(&self, host_nqn: Option<String>) -> IscsiInitiator {
        let login = |keys: &[&Option<Key>]| {
            let keys = keys.iter().copied().flatten();
            let (kinds, texts): (Vec<_>, Vec<_>) = keys.map(|key| (key.kind.prefix(), key.text())).unzip();
            (!texts.is_empty()).then(|| IscsiLogin { user: kinds.join(" "), secret: texts.join(" ") })
        };
        let (login, mutual) = (login(&[&self.host, &self.tls]), login(&[&self.controller]));
        IscsiInitiator { name: host_nqn, login, mutual, ..IscsiInitiator::default() }
    }

    pub fn of(entry: &IscsiInitiator) -> Result<HostKeys, KeyError> {
        let controller = entry.mutual.as_ref().map(|login| login.secret.parse()).transpose()?;
        let mut keys = HostKeys { controller, ..HostKeys::default() };
        for text in entry.login.iter().flat_map(|login| login.secret.split(' ')) {
            let key: Key = text.parse()?;
            match key.kind {
                KeyKind::DhChap => keys.host = Some(key),
                KeyKind::Tls => keys.tls = Some(key),
            }
        }
        Ok(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subsystem_has_the_records_of_its_volumes_iscsi_target() {
        let [iqn, nqn] = [Fabric::Iscsi, Fabric::Nvme].map(|fabric| fabric.target_name(ClusterId(10), StableId(7)));
        assert_eq!(nqn, "nqn.2026-12.io.ashlar:000000000000000a:volume-7");
        assert!(is_nqn(&nqn) && !is_nqn(&iqn) && !is_nqn("nqn.") && !is_nqn("nqn.a b"));
        assert_eq!([record_name(&nqn), record_name(&iqn)], [iqn.clone(), iqn]);
    }

    #[test]
    fn a_key_carries_its_crc32_and_a_damaged_one_is_refused() {
        let text = "DHHC-1:01:BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwfLJNij:";
        assert_eq!(Key::new(KeyKind::DhChap, [7; 32]).text(), text);
        assert_eq!(text.parse(), Ok(Key::new(KeyKind::DhChap, [7; 32])));
        assert_eq!(text.replacen("Bw", "Bx", 1).parse::<Key>(), Err(KeyError::Checksum));
        assert_eq!(text.replace(":01:", ":02:").parse::<Key>(), Err(KeyError::Length));
        assert_eq!(text.trim_end_matches(':').parse::<Key>(), Err(KeyError::Format));
    }

    #[test]
    fn keys_survive_the_record_and_a_chap_secret_is_not_one() {
        let key = |kind, byte| Some(Key::new(kind, [byte; 32]));
        let all =
            HostKeys { host: key(KeyKind::DhChap, 1), controller: key(KeyKind::DhChap, 2), tls: key(KeyKind::Tls, 3) };
        for keys in [HostKeys::default(), HostKeys { tls: all.tls.clone(), ..HostKeys::default() }, all] {
            assert_eq!(HostKeys::of(&keys.entry(None)), Ok(keys));
        }
        let login = Some(IscsiLogin { user: "user".into(), secret: "0123456789ab".into() });
        assert_eq!(HostKeys::of(&IscsiInitiator { login, ..IscsiInitiator::default() }), Err(KeyError::Format));
    }
}
