//! Two sites and a witness. Processes with odd numbers are in the first site, and metadata node 3 is the witness.

use super::ProcId;
use crate::clock::Instant;
use ashlar_types::MdsId;

pub const WITNESS: MdsId = MdsId(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Site {
    A,
    B,
    Witness,
}

impl Site {
    pub const DATA: [Site; 2] = [Site::A, Site::B];

    /// The operator is in no site, and reaches all of them.
    pub fn of(process: ProcId) -> Option<Site> {
        let number = match process {
            ProcId::Operator => return None,
            ProcId::Mds(WITNESS) => return Some(Site::Witness),
            ProcId::Mds(node) => node.0,
            ProcId::Osd(osd) => osd.0.into(),
            ProcId::Client(id) | ProcId::Base(id) | ProcId::Worker(id) => id.into(),
        };
        Some(if number % 2 == 1 { Site::A } else { Site::B })
    }

    pub fn zone(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// One-way delays, which are 0 in a cluster without sites.
#[derive(Clone, Copy, Debug, Default)]
pub struct Distances {
    pub between_sites: Instant,
    pub to_witness: Instant,
}

impl Distances {
    pub fn between(self, from: ProcId, to: ProcId) -> Instant {
        match Site::of(from).zip(Site::of(to)).filter(|(from, to)| from != to) {
            None => 0,
            Some((Site::Witness, _) | (_, Site::Witness)) => self.to_witness,
            Some(_) => self.between_sites,
        }
    }
}
