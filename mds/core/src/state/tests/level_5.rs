//! What level 5 adds to the log and to the state.

use super::*;
use ashlar_types::history::{DiskMark, Position};

fn commands() -> Vec<Command> {
    let mark = |batch| DiskMark::new(Position { revision: Revision(9), era: 77 }, batch);
    let (osd, address, host) = (OsdId(1), "a:1".into(), "host1".into());
    let process = Box::new(OsdProcess { osd, boot: BootId(21), address, host, capacity: 1 << 40 });
    vec![
        Command::EraBegin { id: 77 },
        Command::MarksRecord { marks: vec![(osd, BootId(11), mark(5))] },
        Command::OsdStarted { process, mark: mark(4), reached: mark(6), hardware: None },
        Command::Request(ControlRequest::OsdResync { osd: OsdId(2), pg: Some(PgId { pool: PoolId(1), index: 0 }) }),
        Command::Request(ControlRequest::PoolRename { name: name("p"), to: name("q") }),
    ]
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::at_level_5();
    cluster.add_first_osds(3);
    cluster.pool("p", 3).expect("made");
    commands().into_iter().for_each(|command| drop(cluster.command(command).expect("accepted")));
    cluster
}

#[test]
fn golden_bytes_of_log_entries() {
    let golden = include_str!("../../../golden/command-v13.hex");
    let encoded: Vec<String> = commands().iter().map(|command| hex(&command.encode())).collect();
    assert!(golden.lines().eq(&encoded), "log entries are not the golden ones:\n{}", encoded.join("\n"));
    for (line, command) in golden.lines().zip(commands()) {
        assert_eq!(Command::decode(&bytes_of(line)), Ok(command));
    }
}

#[test]
fn golden_bytes_of_a_snapshot() {
    let (golden, state): (String, _) =
        (include_str!("../../../golden/snapshot-v12.hex").lines().collect(), cluster().state);
    assert!(hex(&state.encode()) == golden, "the snapshot is not the golden one:\n{}", hex(&state.encode()));
    assert_eq!(ClusterState::decode(&bytes_of(&golden)), Ok(state));
}

#[test]
fn a_resync_rebuilds_from_nothing_and_never_drops_the_last_copy() {
    let mut cluster = cluster();
    let config = cluster.pg(0);
    assert_eq!(config.in_sync, [OsdId(3)]);
    assert_eq!(cluster.state.placement.places().turnovers[&config.pg].value.since, [(OsdId(2), config.epoch)].into());
    let before = cluster.state.placement.pgs().clone();
    let refusal = cluster.ask(ControlRequest::OsdResync { osd: OsdId(3), pg: None }).expect_err("it is the last");
    assert!(
        refusal.to_string().contains("nothing was changed") && *cluster.state.placement.pgs() == before,
        "{refusal}"
    );
}

#[test]
fn a_disk_is_a_witness_before_its_first_mark_is_recorded() {
    let mut cluster = Cluster::with_pool(3, 3);
    let (osd, address, host) = (OsdId(1), "a:1".into(), "host1".into());
    let process = Box::new(OsdProcess { osd, boot: BootId(21), address, host, capacity: 1 << 40 });
    let none = DiskMark::default();
    cluster.command(Command::OsdStarted { process, mark: none, reached: none, hardware: None }).expect("accepted");
    assert_eq!(cluster.state.witnesses().collect::<Vec<_>>(), [osd]);
}
