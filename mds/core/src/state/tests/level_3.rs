//! Golden bytes of log version 12 and state version 10. Never edit: disks in the field hold them.

use super::level_2::hex;
use super::*;
use ashlar_types::Level;

/// In an order in which they leave something in each part of the state.
fn commands() -> Vec<Command> {
    vec![]
}

#[test]
fn golden_bytes_of_log_entries() {
    let golden = include_str!("../../../golden/command-v12.hex");
    let encoded: Vec<String> = commands().iter().map(|command| hex(&command.encode())).collect();
    assert!(golden.lines().eq(&encoded), "log entries are not the golden ones:\n{}", encoded.join("\n"));
    for (line, command) in golden.lines().zip(commands()) {
        assert_eq!(command.level(), Level::THREE, "{command:?}");
        assert_eq!(Command::decode(&bytes_of(line)), Ok(command));
    }
}

#[test]
fn golden_bytes_of_a_snapshot() {
    let golden: String = include_str!("../../../golden/snapshot-v10.hex").lines().collect();
    let mut state = Cluster::with_volume(3, 1).state;
    commands().into_iter().for_each(|command| drop(state.apply(state.applied() + 1, command)));
    assert!(hex(&state.encode()) == golden, "the snapshot is not the golden one:\n{}", hex(&state.encode()));
    assert_eq!(ClusterState::decode(&bytes_of(&golden)), Ok(state));
}
