//! Golden bytes of log version 11 and state version 9. Never edit: disks in the field hold them.

use super::*;
use ashlar_types::capability::{KeyRing, Secret};
use ashlar_types::layout::Scope;
use ashlar_types::recovery::Fault;
use ashlar_types::{KeyNumber, Level};

/// In an order in which they leave something in each part of the state.
pub(super) fn commands() -> Vec<Command> {
    use ControlRequest as R;
    let (osd, other, scope) = (OsdId(1), OsdId(2), Scope { class: Some(name("ssd")), zone: None });
    let spec = Box::new(PoolSpec::new(name("p"), 1, Some(1), Some(OverCommit(250))));
    let keys =
        KeyRing { number: KeyNumber(1), previous: Secret([1; 32]), current: Secret([2; 32]), next: Secret([3; 32]) };
    let faults = [Fault::Slow, Fault::CutFromGateway, Fault::CutFrom(other)].map(|fault| (osd, fault)).to_vec();
    let drain = Box::new(Command::Request(R::OsdSet { osd, change: OsdChange::Out(true) }));
    vec![
        Command::Request(R::LevelRaise { level: Level::TWO, force: true }),
        Command::PoolPlaced { spec, code: None, members: vec![vec![osd]; 2] },
        Command::Request(R::OsdSetClass { osd, class: scope.class.clone() }),
        Command::Request(R::PoolSetScope { name: name("p"), scope }),
        Command::Request(R::PoolSetPgs { name: name("p"), pgs: Some(4) }),
        Command::PoolGrow { pool: PoolId(1), pgs: 3 },
        Command::KeysRotate(keys),
        Command::Request(R::DataTlsSet { on: true }),
        Command::FaultsOver { faults: faults.clone() },
        Command::FaultsReported { faults },
        Command::MoveJobsDone { jobs: vec![JobId(300)] },
        Command::Request(R::OsdReplace { osd, with: OsdId(300) }),
        Command::Request(R::OsdAbandon { osd: OsdId(300), accept_data_loss: true }),
        Command::Audited { at: 1_800_000_000, by: "admin:a".into(), what: "drain".into(), command: drain },
    ]
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn golden_bytes_of_log_entries() {
    let golden = include_str!("../../../golden/command-v11.hex");
    let encoded: Vec<String> = commands().iter().map(|command| hex(&command.encode())).collect();
    assert!(golden.lines().eq(&encoded), "log entries are not the golden ones:\n{}", encoded.join("\n"));
    for (line, command) in golden.lines().zip(commands()) {
        assert_eq!(command.level(), Level::TWO, "{command:?}");
        assert_eq!(Command::decode(&bytes_of(line)), Ok(command));
    }
}

#[test]
fn golden_bytes_of_a_snapshot() {
    let golden: String = include_str!("../../../golden/snapshot-v9.hex").lines().collect();
    let mut state = Cluster::with_osds(2).state;
    state.level = Level::TWO;
    commands().into_iter().for_each(|command| drop(state.apply(state.applied() + 1, command)));
    assert!(hex(&state.encode()) == golden, "the snapshot is not the golden one:\n{}", hex(&state.encode()));
    assert_eq!(ClusterState::decode(&bytes_of(&golden)), Ok(state));
}
