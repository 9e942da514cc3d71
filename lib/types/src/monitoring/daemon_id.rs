//! Identifies a daemon of any kind.

use crate::{MdsId, OsdId};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DaemonKind {
    Mds,
    Osd,
    Gateway,
    Api,
}

impl DaemonKind {
    pub const ALL: [DaemonKind; 4] = [DaemonKind::Mds, DaemonKind::Osd, DaemonKind::Gateway, DaemonKind::Api];

    pub fn word(self) -> &'static str {
        match self {
            DaemonKind::Mds => "mds",
            DaemonKind::Osd => "osd",
            DaemonKind::Gateway => "gateway",
            DaemonKind::Api => "api",
        }
    }
}

/// Written as `mds.1`, `osd.3`, `gateway.NAME` or `api.NAME`. It stays the same when the daemon restarts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DaemonId {
    pub kind: DaemonKind,
    /// The decimal id of a metadata node or an OSD, otherwise a name.
    pub name: String,
}

impl DaemonId {
    pub fn new(kind: DaemonKind, name: impl ToString) -> DaemonId {
        DaemonId { kind, name: name.to_string() }
    }

    pub fn osd(&self) -> Option<OsdId> {
        self.name.parse().ok().map(OsdId).filter(|osd| DaemonId::from(*osd) == *self)
    }

    pub fn mds(&self) -> Option<MdsId> {
        self.name.parse().ok().map(MdsId).filter(|node| DaemonId::from(*node) == *self)
    }
}

impl From<OsdId> for DaemonId {
    fn from(osd: OsdId) -> DaemonId {
        DaemonId::new(DaemonKind::Osd, osd.0)
    }
}

impl From<MdsId> for DaemonId {
    fn from(node: MdsId) -> DaemonId {
        DaemonId::new(DaemonKind::Mds, node.0)
    }
}

impl fmt::Display for DaemonId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.kind.word(), self.name)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a daemon such as gateway.NAME or api.NAME")]
pub struct DaemonIdError;

impl FromStr for DaemonId {
    type Err = DaemonIdError;

    fn from_str(text: &str) -> Result<DaemonId, DaemonIdError> {
        let (word, name) = text.split_once('.').filter(|(_, name)| !name.is_empty()).ok_or(DaemonIdError)?;
        let kind = DaemonKind::ALL.into_iter().find(|kind| kind.word() == word).ok_or(DaemonIdError)?;
        Ok(DaemonId::new(kind, name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_contain_dots_and_an_osd_has_one_spelling() {
        assert_eq!("api.a.example".parse(), Ok(DaemonId::new(DaemonKind::Api, "a.example")));
        for bad in ["", "api", "api.", "disk.1"] {
            assert_eq!(bad.parse::<DaemonId>(), Err(DaemonIdError));
        }
        let osds = ["osd.1", "osd.01", "osd.+1", "mds.1"].map(|text| text.parse::<DaemonId>().unwrap().osd());
        assert_eq!(osds, [Some(OsdId(1)), None, None, None]);
    }
}
