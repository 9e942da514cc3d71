//! Which established connection gives way to a newcomer when there is no place. Never asked while there is one.
//!
//! C1: the first [`FEW`] connections of a host to an export stay, however idle they are.
//! C2: of the further ones, one that has never made a request gives way unless its host has fewer to that export than the newcomer's to its own.
//! C3: one that was used gives way only where that makes the two more equal, so that two hosts don't take a place from each other for ever.

use super::export::Origin;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

/// QEMU has one connection for a disk, nbdcopy four.
const FEW: usize = 16;

/// The connections of one host to one export.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Party {
    export: Arc<str>,
    host: Host,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Host {
    Address(IpAddr),
    User(u32),
}

/// Where a place is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Among {
    All,
    /// Those of the newcomer's export.
    Export,
}

#[derive(Debug, Default)]
pub(super) struct Crowd {
    /// By id, which is in order of arrival: whether it has made a request.
    parties: BTreeMap<Party, BTreeMap<u64, bool>>,
    /// Those with more than [`FEW`].
    large: BTreeSet<Party>,
    connections: usize,
}

impl Party {
    pub fn new(export: &str, origin: Origin) -> Party {
        let host = match origin {
            Origin::Unix { user } => Host::User(user),
            Origin::Tcp(address) => Host::Address(match address.ip().to_canonical() {
                // A host chooses the lower half itself (RFC 4291, 2.5.1), as often as it likes.
                IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
                ip @ IpAddr::V4(_) => ip,
            }),
        };
        Party { export: export.into(), host }
    }
}

impl Crowd {
    pub fn connections(&self) -> usize {
        self.connections
    }

    /// The ids of their connections.
    pub fn of_exports(&self, exports: &BTreeSet<String>) -> impl Iterator<Item = u64> {
        let parties = self.parties.iter().filter(|(party, _)| exports.contains(&*party.export));
        parties.flat_map(|(_, members)| members.keys().copied())
    }

    /// Whether somebody might give way.
    pub fn has_spare(&self) -> bool {
        !self.large.is_empty()
    }

    pub fn insert(&mut self, party: &Party, id: u64) {
        let members = self.parties.entry(party.clone()).or_default();
        self.connections += usize::from(members.insert(id, false).is_none());
        if members.len() > FEW {
            self.large.insert(party.clone());
        }
    }

    pub fn on_used(&mut self, party: &Party, id: u64) {
        if let Some(is_used) = self.parties.get_mut(party).and_then(|members| members.get_mut(&id)) {
            *is_used = true;
        }
    }

    pub fn remove(&mut self, party: &Party, id: u64) {
        let Some(members) = self.parties.get_mut(party) else { return };
        self.connections -= usize::from(members.remove(&id).is_some());
        if members.len() <= FEW {
            self.large.remove(party);
        }
        if members.is_empty() {
            self.parties.remove(party);
        }
    }

    pub fn gives_way_to(&self, newcomer: &Party, among: Among) -> Option<u64> {
        let own = self.parties.get(newcomer).map_or(0, BTreeMap::len);
        let large = self.large.iter().filter(|party| among == Among::All || party.export == newcomer.export);
        let mut rivals: Vec<_> = large.map(|party| &self.parties[party]).filter(|rival| rival.len() >= own).collect();
        rivals.sort_by_key(|rival| std::cmp::Reverse(rival.len()));
        // The oldest: the newest may be about to make its first request.
        let unused = rivals.iter().flat_map(|rival| rival.iter().skip(FEW)).find(|(_, is_used)| !**is_used);
        let used = || rivals.first().filter(|largest| largest.len() > own + 1)?.last_key_value();
        unused.or_else(used).map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn party(export: &str, user: u32) -> Party {
        Party::new(export, Origin::Unix { user })
    }

    fn come(crowd: &mut Crowd, party: &Party, ids: std::ops::Range<u64>, is_used: bool) {
        ids.clone().for_each(|id| crowd.insert(party, id));
        ids.filter(|_| is_used).for_each(|id| crowd.on_used(party, id));
    }

    #[test]
    fn the_first_few_of_a_host_stay() {
        let (mut crowd, many) = (Crowd::default(), party("a", 1));
        come(&mut crowd, &many, 0..18, false);
        for id in [16, 17] {
            assert_eq!(crowd.gives_way_to(&party("b", 2), Among::All), Some(id));
            crowd.remove(&many, id);
        }
        assert_eq!(crowd.gives_way_to(&party("b", 2), Among::All), None);
        assert_eq!((crowd.has_spare(), crowd.connections()), (false, 16));
    }

    #[test]
    fn a_used_connection_gives_way_only_to_a_host_with_fewer() {
        let (mut crowd, [a, b, c]) = (Crowd::default(), [party("a", 1), party("a", 2), party("c", 1)]);
        come(&mut crowd, &a, 0..30, true);
        come(&mut crowd, &b, 100..129, true);
        assert_eq!([&a, &b, &c].map(|new| crowd.gives_way_to(new, Among::All)), [None, None, Some(29)]);
        assert_eq!(crowd.gives_way_to(&c, Among::Export), None);
        come(&mut crowd, &c, 200..220, false);
        let others = [&a, &c, &party("d", 1)].map(|new| crowd.gives_way_to(new, Among::All));
        assert_eq!(others, [None, Some(216), Some(216)], "unused ones first, but not for who has more");
    }

    #[test]
    fn addresses_that_one_host_can_choose_are_one_host() {
        let of = |address: &str| Party::new("a", Origin::Tcp(address.parse().expect("an address")));
        assert_eq!(of("[fd00::1]:1"), of("[fd00::2:3]:2"));
        assert_eq!(of("[::ffff:10.0.0.1]:1"), of("10.0.0.1:2"));
        assert_ne!(of("[::ffff:10.0.0.1]:1"), of("[::ffff:10.0.0.2]:1"));
        assert_ne!(of("[fd00::1]:1"), of("[fd00:0:0:1::1]:1"));
    }
}
