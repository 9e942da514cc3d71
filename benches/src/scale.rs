//! A cluster far larger than this machine, by the metadata service's own core: what its state, its placement and a host's death cost.
//! Times are processor time of this thread, so other work on the machine hardly changes them. The method is in docs/internals/benchmarks.md.

mod group;

use crate::error::BenchError;
use ashlar_mds_core::state::{ClusterState, Command};
use ashlar_types::control::{ControlReply, ControlRequest, Provision};
use ashlar_types::layout::{MovePlan, OsdChange, PoolSpec, Supposition};
use ashlar_types::{BootId, ClusterId, Name, OsdId, Revision};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Map, Value};

const OSDS_PER_HOST: u32 = 20;
const HOSTS_PER_RACK: u32 = 10;
const OSD_BYTES: u64 = 8 << 40;
/// The most that a pool takes.
const VOLUMES_PER_POOL: u32 = 40_000;

/// Figures by name, printed as they come.
#[derive(Default)]
struct Sheet(Map<String, Value>);

impl Sheet {
    fn note(&mut self, what: &str, value: f64) {
        println!("{what:<64}{value:>12.3}");
        self.0.insert(what.to_owned(), value.into());
    }
}

pub fn run(hosts: u32, volumes: u32) -> Result<Value, BenchError> {
    let mut sheet = Sheet::default();
    let mut state = with_osds(hosts)?;
    let pools = volumes.div_ceil(VOLUMES_PER_POOL);
    let (made, seconds) = timed(|| (0..pools).try_for_each(|pool| add_pool(&mut state, pool)));
    made?;
    sheet.note("OSDs", f64::from(hosts * OSDS_PER_HOST));
    sheet.note("placement groups", state.view_since(Revision(0)).pgs.len() as f64);
    sheet.note("placing a new pool, ms", seconds * 1e3 / f64::from(pools));
    let create = |volume| {
        let (name, pool) = (name("volume", volume), Some(name("pool", volume % pools)));
        ask(
            &mut state,
            ControlRequest::VolumeCreate { name, size: 20 << 30, pool, provision: Provision::Thin, wipe_freed: false },
        )
    };
    let (made, seconds) = timed(|| (0..volumes).try_for_each(create));
    made?;
    sheet.note("applying the creation of a volume, us", seconds * 1e6 / f64::from(volumes));
    placement(&state, hosts, &mut sheet)?;
    let (snapshot, seconds) = timed(|| state.encode());
    sheet.note("snapshot of the state, MiB", snapshot.len() as f64 / f64::from(1 << 20));
    sheet.note("encoding it, s", seconds);
    sheet.note("checking its invariants, s", timed(|| state.assert_invariants()).1);
    group::host_dies(state, hosts, &mut sheet)?;
    Ok(sheet.0.into())
}

fn with_osds(hosts: u32) -> Result<ClusterState, BenchError> {
    let mut state = ClusterState::new(ClusterId(1));
    for number in 0..hosts * OSDS_PER_HOST {
        let (osd, machine) = (OsdId(number + 1), number / OSDS_PER_HOST);
        let host = format!("host-{machine}");
        let address = format!("{host}.example:{}", 7410 + number % OSDS_PER_HOST);
        ask(&mut state, ControlRequest::OsdCreate { host: host.clone() })?;
        let change = OsdChange::Place { rack: format!("rack-{}", machine / HOSTS_PER_RACK), zone: String::new() };
        ask(&mut state, ControlRequest::OsdSet { osd, change })?;
        ask(&mut state, ControlRequest::OsdRegister { osd, boot: boot(osd), address, host, capacity: OSD_BYTES })?;
    }
    Ok(state)
}

/// As long on the wire as one that is drawn.
fn boot(osd: OsdId) -> BootId {
    BootId(u64::MAX - u64::from(osd.0))
}

fn add_pool(state: &mut ClusterState, number: u32) -> Result<(), BenchError> {
    let command = state.plan_pool(PoolSpec::new(name("pool", number), 3, None, None)).map_err(wrong)?;
    state.apply(state.applied() + 1, command).map(drop).map_err(wrong)
}

/// By `what-if`, which plans as the leader does.
fn placement(state: &ClusterState, hosts: u32, sheet: &mut Sheet) -> Result<(), BenchError> {
    let new = Supposition::Add {
        host: "new".into(),
        rack: String::new(),
        zone: String::new(),
        class: None,
        capacity: OSD_BYTES,
    };
    let cases = [
        ("as made", hosts, vec![]),
        ("a host joins", hosts + 1, vec![new; OSDS_PER_HOST as usize]),
        ("a host is lost", hosts - 1, vec![Supposition::LoseHost("host-0".into())]),
    ];
    for (case, hosts_then, suppose) in cases {
        let (answer, seconds) = timed(|| state.query(&ControlRequest::MovePlan { suppose }));
        let Some(Ok(ControlReply::MovePlan(plan))) = answer else { return Err(wrong(format!("no plan: {answer:?}"))) };
        let MovePlan { moves, copies, .. } = *plan;
        let all = f64::from(copies.values().map(|(_, then)| then).sum::<u32>());
        let most = f64::from(copies.values().map(|(_, then)| *then).max().unwrap_or(0));
        sheet.note(&format!("{case}: fullest OSD / mean"), most * f64::from(hosts_then * OSDS_PER_HOST) / all);
        sheet.note(
            &format!("{case}: copies moved / one host's share"),
            moves.len() as f64 * f64::from(hosts.max(hosts_then)) / all,
        );
        sheet.note(&format!("{case}: planning all pools, s"), seconds);
    }
    Ok(())
}

/// With its entry in the audit trail, as the leader would propose it.
fn ask(state: &mut ClusterState, request: ControlRequest) -> Result<(), BenchError> {
    state
        .apply(state.applied() + 1, Command::Request(request).audited(1_800_000_000, "admin:bench"))
        .map(drop)
        .map_err(wrong)
}

fn name(kind: &str, number: u32) -> Name {
    Name::new(&format!("{kind}-{number:07}")).expect("letters, digits and '-'")
}

fn wrong(error: impl ToString) -> BenchError {
    BenchError::Wrong(error.to_string())
}

/// With the seconds of processor time that it took.
fn timed<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let now = || {
        let time = clock_gettime(ClockId::ThreadCPUTime);
        time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
    };
    let begin = now();
    (work(), now() - begin)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_small_cluster_goes_through_all_of_it() {
        let figures = super::run(5, 100).expect("the dead host's OSDs, and no others, are taken for down");
        assert!(figures["as made: fullest OSD / mean"].as_f64() <= Some(1.03), "{figures}");
    }
}
