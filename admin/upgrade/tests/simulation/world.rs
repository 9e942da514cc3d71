//! A model of a cluster: what is true, and what its metadata service says a little later.

use ashlar_health::upgrade::RECORD;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, MdsNode};
use ashlar_types::daemon::LevelReport;
use ashlar_types::layout::{FailureDomain, Layout, MovePlan, OsdPlace, Supposition};
use ashlar_types::monitoring::{DaemonId, DaemonInfo, DaemonKind, DaemonState, DaemonStatus, MonitorStatus};
use ashlar_types::records::{Condition, Record, RecordKey, RecordsChange, RecordsDelta};
use ashlar_types::view::{ClusterView, OsdInfo, PgConfig, PoolInfo};
use ashlar_types::{BootId, Epoch, Level, MdsId, OsdId, PgId, PoolId, Revision};
use ashlar_upgrade::Upgrade;
use ashlar_upgrade::core::Listener;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

pub const OLD: &str = "1.9.0";
pub const NEW: &str = "1.10.0";
pub const POOL: PoolId = PoolId(1);
/// The leader misses a daemon after at most so many seconds.
pub const DETECTION: u64 = 3;

/// SplitMix64.
pub struct Dice(pub u64);

impl Dice {
    pub fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let x = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (x ^ (x >> 31)) % end
    }

    pub fn index(&mut self, length: usize) -> usize {
        self.below(length as u64) as usize
    }

    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub racks: usize,
    pub hosts_per_rack: usize,
    pub osds_per_host: usize,
    pub nodes: usize,
    /// Hosts with only a gateway.
    pub hypervisors: usize,
    pub domain: FailureDomain,
    pub replicas: usize,
    pub min_size: usize,
    pub pgs: u32,
    /// Whether the new package has the same version as the old one.
    pub is_rebuild: bool,
}

pub struct Host {
    pub name: String,
    pub rack: usize,
    pub installed: &'static str,
    pub has_osds: bool,
    pub has_agent: bool,
    /// Until then, it is cut off.
    pub away_until: u64,
    pub busy_until: u64,
    pub listener: Listener,
}

pub struct Daemon {
    pub id: DaemonId,
    pub unit: String,
    pub host: usize,
    pub version: &'static str,
    pub is_outdated: bool,
    pub down_until: u64,
    /// What the leader believes.
    pub reported: &'static str,
    pub heard_until: u64,
    /// How often an order has restarted it, and until when the last restart lasts.
    pub restarts: u32,
    pub restarting_until: u64,
}

pub struct World {
    pub shape: Shape,
    pub dice: Dice,
    pub now: u64,
    pub hosts: Vec<Host>,
    /// The OSDs come first, in the order of their ids.
    pub daemons: Vec<Daemon>,
    pub view: ClusterView,
    pub leader: MdsId,
    pub leading_since: u64,
    /// How far the leader's clock is ahead.
    pub skew: u64,
    pub records: BTreeMap<RecordKey, Record>,
    pub revision: u64,
    /// One request in so many fails, before or after it takes effect; 0 for none.
    pub loss: u64,
    pub what_ifs: u64,
    pub catch_up_is_held: bool,
    /// The hosts that the operator has put into maintenance.
    pub reserved: BTreeSet<String>,
    /// The hosts that no write of the record has listed since their maintenance began, or since a restore.
    pub unconfirmed: BTreeSet<String>,
}

impl World {
    pub fn new(shape: Shape, mut dice: Dice) -> World {
        let stores = shape.racks * shape.hosts_per_rack;
        let host = |index: usize| Host {
            name: format!("host-{index}"),
            rack: index % shape.racks,
            installed: NEW,
            has_osds: index < stores,
            has_agent: index < stores || index.is_multiple_of(2),
            away_until: 0,
            busy_until: 0,
            listener: Listener::default(),
        };
        let hosts: Vec<Host> = (0..stores + shape.hypervisors).map(host).collect();
        let (mut daemons, mut view, mut layout) = (Vec::new(), ClusterView::default(), Layout::default());
        let mut add = |id: DaemonId, unit: String, host: usize| {
            // Only an agent that reports can tell two builds of one version apart.
            let is_outdated = !shape.is_rebuild || host < stores;
            let version = if shape.is_rebuild { NEW } else { OLD };
            let (down_until, heard_until, restarts, restarting_until, reported) = (0, 0, 0, 0, version);
            daemons.push(Daemon {
                id,
                unit,
                host,
                version,
                is_outdated,
                down_until,
                reported,
                heard_until,
                restarts,
                restarting_until,
            });
        };
        for index in 0..stores * shape.osds_per_host {
            let (id, host) = (OsdId(index as u32 + 1), &hosts[index % stores]);
            add(id.into(), format!("ashlar-osd@{}", id.0), index % stores);
            let info =
                OsdInfo { id, boot: BootId(1), up: true, address: String::new(), host: host.name.clone(), capacity: 1 };
            view.osds.insert(id, info);
            layout.osds.insert(id, OsdPlace { rack: format!("rack-{}", host.rack), ..OsdPlace::default() });
        }
        for (index, host) in hosts.iter().enumerate() {
            if index < shape.nodes {
                add(DaemonId::new(DaemonKind::Mds, index + 1), "ashlar-mds".into(), index);
                add(DaemonId::new(DaemonKind::Api, format!("{}:8776", host.name)), "ashlar-api".into(), index);
            }
            add(DaemonId::new(DaemonKind::Gateway, &host.name), "ashlar-gateway".into(), index);
        }
        layout.domains.insert(POOL, shape.domain);
        view.layout = Some(layout);
        let (replicas, min_size) = (shape.replicas as u8, shape.min_size as u8);
        let name = "default".parse().expect("a name");
        view.pools.insert(POOL, PoolInfo { id: POOL, name, replicas, min_size, pg_count: shape.pgs });
        let leader = DaemonId::new(DaemonKind::Mds, 1 + dice.index(shape.nodes)).mds().expect("a node");
        let (records, reserved) = (BTreeMap::new(), BTreeSet::new());
        let mut world = World {
            shape,
            dice,
            now: 100,
            hosts,
            daemons,
            view,
            leader,
            leading_since: 0,
            skew: 0,
            records,
            revision: 0,
            loss: 0,
            what_ifs: 0,
            catch_up_is_held: false,
            reserved,
            unconfirmed: BTreeSet::new(),
        };
        (0..shape.pgs).for_each(|index| world.place(PgId { pool: POOL, index }));
        world.advance();
        world
    }

    fn place(&mut self, pg: PgId) {
        let mut members = BTreeMap::new();
        while members.len() < self.shape.replicas {
            let index = self.dice.index(self.view.osds.len());
            let host = self.daemons[index].host;
            let domain = match self.shape.domain {
                FailureDomain::Osd => index,
                FailureDomain::Host => host,
                _ => self.hosts[host].rack,
            };
            members.insert(domain, OsdId(index as u32 + 1));
        }
        let members: Vec<OsdId> = members.into_values().collect();
        let (in_sync, primary, min_size) = (members.clone(), Some(members[0]), self.shape.min_size as u8);
        self.view
            .pgs
            .insert(pg, PgConfig { pg, epoch: Epoch(1), members, in_sync, primary, primary_boot: BootId(1), min_size });
    }

    pub fn runs(&self, daemon: &Daemon) -> bool {
        daemon.down_until <= self.now && self.hosts[daemon.host].away_until <= self.now
    }

    pub fn osd(&self, id: OsdId) -> &Daemon {
        &self.daemons[id.0 as usize - 1]
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Daemon> {
        self.daemons.iter().filter(|daemon| daemon.id.kind == DaemonKind::Mds)
    }

    pub fn has_majority(&self) -> bool {
        self.nodes().filter(|node| self.runs(node)).count() > self.shape.nodes / 2
    }

    pub fn maintenance(&mut self) -> &mut BTreeMap<String, u64> {
        &mut self.view.layout.as_mut().expect("a layout").operations.maintenance
    }

    /// The PGs that really cannot take writes.
    pub fn blocked_pgs(&self) -> usize {
        let serving = |pg: &PgConfig| pg.in_sync.iter().filter(|osd| self.runs(self.osd(**osd))).count();
        self.view.pgs.values().filter(|pg| serving(pg) < self.shape.min_size).count()
    }

    /// Stops a daemon, which then starts with the installed program.
    pub fn restart(&mut self, index: usize, seconds: u64) {
        let daemon = &mut self.daemons[index];
        daemon.down_until = daemon.down_until.max(self.now + seconds);
        daemon.version = self.hosts[daemon.host].installed;
        daemon.is_outdated &= daemon.version != NEW;
    }

    /// Lets a second pass.
    pub fn advance(&mut self) {
        self.now += 1;
        for index in 0..self.daemons.len() {
            if self.runs(&self.daemons[index]) {
                let (is_reported, lag) = (self.dice.one_in(2), self.dice.below(DETECTION));
                let daemon = &mut self.daemons[index];
                daemon.heard_until = self.now + lag;
                if is_reported {
                    daemon.reported = daemon.version;
                }
            }
        }
        let World { view, daemons, dice, now, catch_up_is_held, .. } = self;
        view.osds.values_mut().zip(&*daemons).for_each(|(osd, daemon)| osd.up = daemon.heard_until >= *now);
        let is_up = |osd: &OsdId| daemons[osd.0 as usize - 1].heard_until >= *now;
        let catching_up: Vec<bool> = daemons.iter().map(|_| dice.one_in(8) && !*catch_up_is_held).collect();
        for pg in view.pgs.values_mut() {
            // An idle PG keeps a member that is down, and the last one always stays.
            if let Some(at) = pg.in_sync.iter().position(|osd| !is_up(osd))
                && pg.in_sync.len() > 1
                && pg.pg.index % 4 != 0
            {
                pg.in_sync.remove(at);
            }
            pg.primary = pg.in_sync.iter().copied().find(is_up);
            let joiner = pg.joining().find(|osd| is_up(osd) && catching_up[osd.0 as usize - 1]);
            pg.in_sync.extend(joiner.filter(|_| pg.primary.is_some()));
        }
        if self.has_majority() && !self.nodes().any(|node| node.id.mds() == Some(self.leader) && self.runs(node)) {
            let next = self.nodes().find(|node| self.runs(node)).and_then(|node| node.id.mds());
            self.lead(next.expect("a node runs"));
        }
        let clock = self.now + self.skew;
        self.maintenance().retain(|_, end| *end > clock);
    }

    pub fn lead(&mut self, node: MdsId) {
        (self.leader, self.leading_since, self.skew) = (node, self.now, self.dice.below(20));
    }

    pub fn put(&mut self, key: &str, value: Vec<u8>) {
        let key = RecordKey::new(key).expect("a key");
        if self.records.get(&key).is_none_or(|record| record.value[..] != value[..]) {
            self.revision += 1;
            self.records.insert(key.clone(), Record { key, revision: Revision(self.revision), value: value.into() });
        }
    }

    pub fn handle(&mut self, request: ControlRequest) -> Result<ControlReply, ControlError> {
        Ok(match request {
            ControlRequest::LevelStatus => {
                ControlReply::Levels(LevelReport { cluster: Level::OLDEST, daemons: Vec::new() })
            }
            ControlRequest::ViewSince { .. } => ControlReply::View(Box::new(self.view.clone())),
            ControlRequest::MonitorStatus => ControlReply::Monitor(Box::new(self.monitor())),
            ControlRequest::MdsList => ControlReply::MdsNodes(self.nodes().map(|node| self.node(node)).collect()),
            ControlRequest::MovePlan { suppose } => {
                let [Supposition::LoseOsds(lost)] = &suppose[..] else { panic!("{suppose:?}") };
                self.what_ifs += 1;
                let lost: BTreeSet<_> = lost.iter().collect();
                let read_only = self.short_pgs(|osd| lost.contains(osd)).map(|pg| pg.pg).collect();
                ControlReply::MovePlan(Box::new(MovePlan { read_only, ..MovePlan::default() }))
            }
            ControlRequest::MaintenanceEnter { host, seconds, .. } => {
                let others = self.maintenance().clone();
                let is_lost = |osd: &OsdId| {
                    let osd = &self.view.osds[osd];
                    !osd.up || osd.host == host || others.contains_key(&osd.host)
                };
                if self.short_pgs(is_lost).any(|pg| pg.members.iter().any(|osd| self.view.osds[osd].host == host)) {
                    return Err(ControlError::WrongState(format!("cannot put {host} into maintenance")));
                }
                self.unconfirmed.insert(host.clone());
                let end = self.now + self.skew + seconds;
                self.maintenance().insert(host, end);
                ControlReply::Done { revision: Revision(self.revision) }
            }
            ControlRequest::MaintenanceExit { host } => {
                assert!(!self.reserved.contains(&host), "the operator's maintenance of {host} was ended");
                self.maintenance().remove(&host);
                ControlReply::Done { revision: Revision(self.revision) }
            }
            ControlRequest::MdsLead { node } => {
                self.lead(node);
                ControlReply::Done { revision: Revision(self.revision) }
            }
            ControlRequest::RecordsOf { prefix, .. } => {
                let found = self.records.values().filter(|record| record.key.as_str().starts_with(&prefix));
                ControlReply::Records(RecordsDelta { records: found.cloned().collect(), ..RecordsDelta::default() })
            }
            ControlRequest::RecordsChange(change) => {
                let reply = self.change(*change)?;
                let upgrade = read::<Upgrade>(self, RECORD).filter(|upgrade| !upgrade.state.is_over());
                self.unconfirmed.retain(|host| upgrade.as_ref().is_none_or(|it| !it.maintenance.contains(host)));
                reply
            }
            other => panic!("an upgrade has no need for {other:?}"),
        })
    }

    fn short_pgs(&self, is_lost: impl Fn(&OsdId) -> bool) -> impl Iterator<Item = &PgConfig> {
        self.view
            .pgs
            .values()
            .filter(move |pg| pg.in_sync.iter().filter(|osd| !is_lost(osd)).count() < self.shape.min_size)
    }

    fn node(&self, node: &Daemon) -> MdsNode {
        let (id, heard) = (node.id.mds().expect("a node"), node.heard_until >= self.now);
        MdsNode { id, address: String::new(), votes: true, leads: id == self.leader, behind: 0, heard, host: None }
    }

    fn monitor(&self) -> MonitorStatus {
        let status = |daemon: &Daemon| DaemonStatus {
            id: daemon.id.clone(),
            info: DaemonInfo {
                host: self.hosts[daemon.host].name.clone(),
                version: daemon.reported.into(),
                ..DaemonInfo::default()
            },
            state: if daemon.heard_until >= self.now { DaemonState::Up } else { DaemonState::Silent },
            since: None,
            silent_ms: None,
            clock_offset_ms: None,
        };
        let (now, leading_ms) = (self.now + self.skew, (self.now - self.leading_since) * 1000);
        MonitorStatus {
            now,
            leading_ms,
            daemons: self.daemons.iter().map(status).collect(),
            ..MonitorStatus::default()
        }
    }

    fn change(&mut self, change: RecordsChange) -> Result<ControlReply, ControlError> {
        for condition in change.conditions {
            let Condition::At { key, revision } = &condition else { panic!("{condition:?}") };
            if self.records.get(key).map(|record| record.revision).unwrap_or_default() != *revision {
                return Err(ControlError::Conflict(condition));
            }
        }
        assert!(change.put.len() + change.delete.len() <= RecordsChange::KEYS_MAX);
        self.revision += 1;
        let revision = Revision(self.revision);
        self.records.retain(|key, _| !change.delete.contains(key));
        for (key, value) in change.put {
            assert!(value.len() <= RecordsChange::VALUE_BYTES_MAX);
            self.records.insert(key.clone(), Record { key, revision, value: value.into() });
        }
        Ok(ControlReply::RecordsChanged { revision, reply: None })
    }
}

pub fn read<T: DeserializeOwned>(world: &World, key: &str) -> Option<T> {
    let record = world.records.get(&key.parse().expect("a key"))?;
    Some(serde_json::from_slice(&record.value).expect("JSON"))
}
