//! What a seed decides: the faults, and the life of each short-lived volume. The timing is the cluster's.

use crate::options::{Operation, Options};
use crate::stamp::{BLOCK, SECTOR};
use ashlar_deploy::faults::protocol::{Action, Kind};
use ashlar_types::rng::{Rng, mix};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const FAULT_MILLIS: (u64, u64) = (2_000, 12_000);
const CALM_MILLIS: (u64, u64) = (3_000, 6_000);

/// A host that gets faults.
#[derive(Clone, Debug, Default)]
pub struct Host {
    pub name: String,
    pub zone: Option<String>,
    pub offered: BTreeSet<Kind>,
    /// Without those that are spared.
    pub daemons: Vec<String>,
    pub has_spared_daemons: bool,
    pub addresses: BTreeSet<IpAddr>,
}

#[derive(Clone, Debug, Default)]
pub struct Targets {
    pub hosts: Vec<Host>,
    /// Those of the whole cluster, also of hosts without an agent.
    pub addresses: BTreeSet<IpAddr>,
    /// The checker's own connections are not cut.
    pub nbd_ports: BTreeSet<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub kind: Kind,
    pub what: String,
    /// What each host is asked for, at the same time.
    pub parts: Vec<(String, Action)>,
    /// The metadata node that is made the leader first.
    pub leader: Option<String>,
    pub calm_millis: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Aim {
    Daemon(&'static str),
    Leader,
    Host,
    Site,
    Pair,
    OneWay,
}

fn aims(kind: Kind) -> Vec<Aim> {
    use Aim::{Daemon, Host, Leader, OneWay, Pair, Site};
    match kind {
        Kind::Kill => vec![Daemon("osd"), Daemon("mds"), Leader, Daemon("gateway"), Daemon("api"), Host, Site],
        Kind::Freeze => vec![Daemon("osd"), Leader, Daemon("gateway"), Host, Site],
        Kind::Starve => vec![Daemon("osd"), Leader, Host],
        Kind::Cut => vec![Host, Pair, OneWay, Site],
    }
}

/// Deals faults like cards, so that every kind and every aim comes up before any is repeated.
#[derive(Debug)]
pub struct Faults<'a> {
    targets: &'a Targets,
    rng: Rng,
    decks: BTreeMap<Kind, Vec<Aim>>,
}

impl<'a> Faults<'a> {
    pub fn new(seed: u64, targets: &'a Targets, kinds: &BTreeSet<Kind>) -> Faults<'a> {
        Faults { targets, rng: Rng::new(seed), decks: kinds.iter().map(|kind| (*kind, Vec::new())).collect() }
    }

    /// One fault of each kind that has a target.
    pub fn round(&mut self) -> Vec<Fault> {
        let kinds = shuffled(&mut self.rng, self.decks.keys().copied().collect());
        kinds.into_iter().filter_map(|kind| self.deal(kind)).collect()
    }

    fn deal(&mut self, kind: Kind) -> Option<Fault> {
        // This goes through the rest of the deck and a whole new one.
        (0..2 * aims(kind).len()).find_map(|_| {
            let deck = self.decks.entry(kind).or_default();
            if deck.is_empty() {
                *deck = shuffled(&mut self.rng, aims(kind));
            }
            let aim = deck.pop()?;
            let millis = self.rng.between(FAULT_MILLIS.0 / 100, FAULT_MILLIS.1 / 100) * 100;
            let (subject, parts, leader) =
                if kind == Kind::Cut { self.cut(aim, millis)? } else { self.signal(kind, aim, millis)? };
            let length = if kind == Kind::Kill { String::new() } else { format!(" for {:.1} s", millis as f64 / 1e3) };
            // systemd gives up on a daemon that is started 10 times in two minutes.
            let rest = if kind == Kind::Kill && self.decks.len() == 1 { 10_000 } else { 0 };
            let calm_millis = rest + self.rng.between(CALM_MILLIS.0, CALM_MILLIS.1);
            Some(Fault { kind, what: format!("{kind} {subject}{length}"), parts, leader, calm_millis })
        })
    }

    fn hosts(&self, kind: Kind) -> Vec<&'a Host> {
        let is_usable =
            |host: &Host| if kind == Kind::Cut { !host.has_spared_daemons } else { !host.daemons.is_empty() };
        self.targets.hosts.iter().filter(|host| host.offered.contains(&kind) && is_usable(host)).collect()
    }

    /// The hosts of a zone that has several of them, but not all.
    fn site(&mut self, hosts: &[&'a Host]) -> Option<(&'a str, Vec<&'a Host>)> {
        let zone = self.rng.choose(hosts).copied()?.zone.as_deref()?;
        let members: Vec<&Host> = hosts.iter().copied().filter(|host| host.zone.as_deref() == Some(zone)).collect();
        (members.len() > 1 && members.len() < self.targets.hosts.len()).then_some((zone, members))
    }

    fn signal(&mut self, kind: Kind, aim: Aim, millis: u64) -> Option<Aimed> {
        let part = |host: &Host, daemons| {
            let action = match kind {
                Kind::Kill => Action::Kill { daemons },
                Kind::Freeze => Action::Freeze { daemons, millis },
                _ => Action::Starve { daemons, millis },
            };
            (host.name.clone(), action)
        };
        let hosts = self.hosts(kind);
        let prefix = match aim {
            Aim::Daemon(prefix) => prefix,
            Aim::Leader => "mds",
            Aim::Site => {
                let (zone, members) = self.site(&hosts)?;
                let parts = members.iter().map(|host| part(host, host.daemons.clone())).collect();
                return Some((format!("the daemons of site {zone}"), parts, None));
            }
            _ => {
                let host = *self.rng.choose(&hosts)?;
                return Some((format!("the daemons of {}", host.name), vec![part(host, host.daemons.clone())], None));
            }
        };
        let all = hosts.iter().flat_map(|host| host.daemons.iter().map(move |daemon| (*host, daemon)));
        let (host, daemon) = *self.rng.choose(&Vec::from_iter(all.filter(|(_, daemon)| daemon.starts_with(prefix))))?;
        let leader = (aim == Aim::Leader).then(|| daemon.clone());
        let role = if leader.is_some() { "the leader " } else { "" };
        Some((format!("{role}{daemon} on {}", host.name), vec![part(host, vec![daemon.clone()])], leader))
    }

    fn cut(&mut self, aim: Aim, millis: u64) -> Option<Aimed> {
        let (hosts, targets) = (self.hosts(Kind::Cut), self.targets);
        let part = |host: &Host, addresses: &BTreeSet<IpAddr>| {
            let (addresses, spared_ports) = (addresses - &host.addresses, targets.nbd_ports.clone());
            let one_way = aim == Aim::OneWay;
            (!addresses.is_empty())
                .then(|| (host.name.clone(), Action::Cut { addresses, spared_ports, one_way, millis }))
        };
        if aim == Aim::Site {
            let (zone, members) = self.site(&hosts)?;
            let others = targets.hosts.iter().filter(|host| host.zone.as_deref().is_some_and(|other| other != zone));
            let addresses = others.flat_map(|host| host.addresses.iter().copied()).collect();
            let parts = members.iter().map(|host| part(host, &addresses)).collect::<Option<_>>()?;
            return Some((format!("site {zone} off from the other sites"), parts, None));
        }
        let host = *self.rng.choose(&hosts)?;
        if aim == Aim::Host {
            return Some((format!("{} off from all hosts", host.name), vec![part(host, &targets.addresses)?], None));
        }
        let others = Vec::from_iter(targets.hosts.iter().filter(|it| it.name != host.name && !it.has_spared_daemons));
        let other = *self.rng.choose(&others)?;
        let subject = match aim {
            Aim::OneWay => format!("the direction from {} to {}", other.name, host.name),
            _ => format!("the link between {} and {}", host.name, other.name),
        };
        Some((subject, vec![part(host, &other.addresses)?], None))
    }
}

/// A fault's subject, its parts, and the node that is to lead.
type Aimed = (String, Vec<(String, Action)>, Option<String>);

fn shuffled<T>(rng: &mut Rng, mut items: Vec<T>) -> Vec<T> {
    for at in 1..items.len() {
        items.swap(at, rng.index(at + 1));
    }
    items
}

/// What happens to a short-lived volume between its snapshots and its clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Move { pool: String },
    Encrypt,
    Rekey,
    Backup,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Life {
    pub number: usize,
    pub seed: u64,
    pub pool: String,
    pub bytes: u64,
    pub unit: usize,
    pub provision: &'static str,
    pub is_encrypted: bool,
    pub changes: Vec<Change>,
}

impl Life {
    pub fn new(options: &Options, number: usize) -> Life {
        let mut rng = Rng::new(mix(options.seed) ^ number as u64);
        let has = |operation| !options.skipped.contains(&operation);
        let pool = |offset: usize| options.pools[(number + offset) % options.pools.len()].clone();
        let is_encrypted = has(Operation::Encrypt) && rng.one_in(3);
        let mut changes = Vec::new();
        if has(Operation::Move) && options.pools.len() > 1 {
            changes.push(Change::Move { pool: pool(1) });
        }
        if has(Operation::Encrypt) {
            changes.push(if is_encrypted { Change::Rekey } else { Change::Encrypt });
        }
        if has(Operation::Backup) {
            // The second one is incremental.
            changes.extend([Change::Backup, Change::Backup]);
        }
        let unit = if rng.one_in(3) { SECTOR } else { BLOCK };
        Life {
            number,
            seed: rng.next_u64(),
            pool: pool(0),
            bytes: rng.between(1, if unit == SECTOR { 5 } else { 12 }) << 20,
            unit,
            provision: if rng.one_in(2) { "lazy" } else { "thin" },
            is_encrypted,
            changes: shuffled(&mut rng, changes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two sites of two hosts.
    fn targets() -> Targets {
        let host = |n: u8| Host {
            name: format!("h{n}"),
            zone: Some(format!("z{}", n % 2)),
            offered: Kind::ALL.into(),
            daemons: vec![format!("mds.{n}"), format!("osd.{n}"), "gateway".into(), "api".into()],
            has_spared_daemons: false,
            addresses: [IpAddr::from([192, 0, 2, n])].into(),
        };
        let addresses = (1..=5).map(|n| IpAddr::from([192, 0, 2, n])).collect();
        Targets { hosts: (1..=4).map(host).collect(), addresses, nbd_ports: [10809].into() }
    }

    fn deal(seed: u64, targets: &Targets) -> Vec<Fault> {
        let mut faults = Faults::new(seed, targets, &Kind::ALL.into());
        (0..7).flat_map(|_| faults.round()).collect()
    }

    #[test]
    fn a_seed_repeats_its_faults_and_seven_rounds_have_every_aim() {
        let faults = deal(1, &targets());
        assert!(faults == deal(1, &targets()) && faults != deal(2, &targets()));
        let kills = ["osd", "mds", "the leader", "gateway", "api", "the daemons of h", "the daemons of site"];
        let cuts = ["h", "the link", "the direction", "site"];
        for start in kills.map(|it| format!("kill {it}")).into_iter().chain(cuts.map(|it| format!("cut {it}"))) {
            assert!(faults.iter().any(|fault| fault.what.starts_with(&start)), "{start}");
        }
    }

    #[test]
    fn a_host_gets_only_the_faults_that_it_offers() {
        let mut targets = targets();
        targets.hosts.iter_mut().for_each(|host| host.offered = [Kind::Freeze].into());
        targets.hosts[0].offered = [Kind::Kill].into();
        let faults = deal(3, &targets);
        assert_eq!(faults.len(), 14);
        for (host, action) in faults.iter().flat_map(|fault| &fault.parts) {
            assert_eq!(action.kind(), Some(if host == "h1" { Kind::Kill } else { Kind::Freeze }));
        }
    }
}
