//! A small healthy cluster, and ways to break it.

use ashlar_health::{Code, Probe, Problem, Snapshot, evaluate};
use ashlar_types::control::{MdsNode, OsdUsage};
use ashlar_types::layout::Layout;
use ashlar_types::monitoring::{DaemonInfo, DaemonState, DaemonStatus};
use ashlar_types::view::{OsdInfo, PgConfig, PoolInfo};
use ashlar_types::{BootId, Epoch, MdsId, Name, OsdId, PgId, PoolId};

pub const POOL: PoolId = PoolId(1);
pub const PG: PgId = PgId { pool: POOL, index: 0 };
pub const NOW: u64 = 1_800_000_000;
pub const DAY: u64 = 86_400;
pub const GIB: u64 = 1 << 30;

pub struct Cluster(pub Snapshot);

pub fn name(text: &str) -> Name {
    Name::new(text).expect("a name")
}

impl Cluster {
    /// An OSD on each of the hosts, and one PG with a copy on each of the first three OSDs.
    pub fn on(hosts: &[&str]) -> Cluster {
        let mut cluster = Cluster(Snapshot::default());
        for (id, host) in (1..).map(OsdId).zip(hosts) {
            cluster.add_daemon(&id.to_string(), host);
            let (address, host) = (format!("{host}:{}", id.0), (*host).to_owned());
            cluster.0.view.osds.insert(id, OsdInfo { id, boot: BootId(7), up: true, address, host, capacity: GIB });
            cluster.0.usage.insert(id, OsdUsage { total: 800 * GIB, free: 400 * GIB, ..OsdUsage::default() });
        }
        let (view, members) = (&mut cluster.0.view, vec![OsdId(1), OsdId(2), OsdId(3)]);
        view.pools.insert(POOL, PoolInfo { id: POOL, name: name("default"), replicas: 3, min_size: 2, pg_count: 1 });
        let (in_sync, primary, primary_boot) = (members.clone(), Some(OsdId(1)), BootId(7));
        view.pgs.insert(PG, PgConfig { pg: PG, epoch: Epoch(1), members, in_sync, primary, primary_boot, min_size: 2 });
        cluster.0.monitor.now = NOW;
        cluster
    }

    pub fn of_three() -> Cluster {
        Cluster::on(&["a", "b", "c"])
    }

    pub fn add_daemon(&mut self, id: &str, host: &str) -> &mut DaemonStatus {
        self.0.monitor.daemons.push(DaemonStatus {
            id: id.parse().expect("a daemon"),
            info: DaemonInfo { host: host.into(), address: format!("{host}:80"), ..DaemonInfo::default() },
            state: DaemonState::Up,
            since: None,
            silent_ms: Some(0),
            clock_offset_ms: Some(0),
        });
        self.daemon(id)
    }

    pub fn add_node(&mut self, id: u64, host: &str, heard: bool) {
        let (id, address) = (MdsId(id), format!("{host}:7400"));
        self.0.nodes.push(MdsNode { id, address, votes: true, leads: false, behind: 0, heard, host: None });
    }

    pub fn daemon(&mut self, id: &str) -> &mut DaemonStatus {
        self.0.monitor.daemons.iter_mut().find(|daemon| daemon.id.to_string() == id).expect("added")
    }

    pub fn pg(&mut self) -> &mut PgConfig {
        self.0.view.pgs.get_mut(&PG).expect("the PG")
    }

    pub fn layout(&mut self) -> &mut Layout {
        self.0.view.layout.get_or_insert_default()
    }

    pub fn usage(&mut self, osd: u32) -> &mut OsdUsage {
        self.0.usage.get_mut(&OsdId(osd)).expect("an OSD")
    }

    pub fn fail(&mut self, osd: u32, probe: Probe) {
        let info = self.0.view.osds.get_mut(&OsdId(osd)).expect("an OSD");
        info.up = false;
        self.0.probes.insert(info.address.clone(), probe);
        self.daemon(&format!("osd.{osd}")).state = DaemonState::Silent;
        self.pg().in_sync.retain(|member| member.0 != osd);
    }

    pub fn problems(&self) -> Vec<Problem> {
        evaluate(&self.0).problems
    }

    pub fn codes(&self) -> Vec<Code> {
        self.problems().iter().map(|problem| problem.code).collect()
    }

    /// Asserts that there is exactly one problem, and returns it.
    #[track_caller]
    pub fn only(&self, code: Code) -> Problem {
        assert_eq!(self.codes(), [code], "{:#?}", self.problems());
        self.problems().remove(0)
    }
}

pub fn symptoms(problem: &Problem) -> Vec<Code> {
    problem.symptoms.iter().map(|symptom| symptom.code).collect()
}
