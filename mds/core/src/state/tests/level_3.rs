//! Golden bytes of log version 12 and state versions 10 and 11. Never edit: disks in the field hold them.

use super::level_2::hex;
use super::*;
use ashlar_types::Level;
use ashlar_types::erasure::Code;
use ashlar_types::export::ExportPolicy;
use ashlar_types::layout::PoolSpec;
use ashlar_types::qos::{Limits, Qos, Rate, Share};

/// In an order in which they leave something in each part of the state.
pub(super) fn commands() -> Vec<Command> {
    let (provision, rate) = (Some(Provision::Lazy), Some(1 << 20));
    let migrate = ControlRequest::VolumeMigrate { name: name("m"), pool: name("q"), provision, rate };
    [terms_commands(), vec![Command::Request(migrate)], coded_commands()].concat()
}

fn terms_commands() -> Vec<Command> {
    use ControlRequest as R;
    let total_iops = Rate { per_second: 5000, per_gib: 30, at_least: 100, burst: 9000, burst_seconds: 60 };
    let write_bytes = Rate { per_second: 1 << 20, ..Rate::default() };
    let limits = Limits { total_iops, write_bytes, operation_bytes: 4096, ..Limits::default() };
    let qos = Box::new(Qos { limits, share: Share { weight: 3000, reserved_iops: 200 } });
    let allow = ["10.0.0.0/8", "::1", "cert:h", "uid:7"].map(|text| text.parse().expect("a good entry")).to_vec();
    let first = Box::new(ExportPolicy { vhost_user: true, ..ExportPolicy::default() });
    let policy = Box::new(ExportPolicy { allow, vhost_user: false, resizable: true, limits });
    let (gateway, mode) = ("g".into(), AttachMode::Shared);
    let requests = [
        R::Attach { name: disk("v"), gateway, mode, read_only: false, policy: first },
        R::AttachmentSetPolicy { name: disk("v"), attachment: AttachmentId(1), policy },
        R::VolumeSetQos { names: vec![name("v")], qos },
    ];
    requests.map(Command::Request).to_vec()
}

fn coded_commands() -> Vec<Command> {
    let code: Code = "2+1".parse().expect("a code");
    let members = (0..32).map(|pg| (0..3).map(|member| OsdId(1 + (pg + member) % 3)).collect()).collect();
    vec![Command::PoolPlaced { spec: Box::new(PoolSpec::coded(name("coded"), code, None)), code: Some(code), members }]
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
    // At level 6, the migration would leave a field that this format lacks.
    let mut cluster = Cluster::at_level_5();
    cluster.add_first_osds(3);
    cluster.pool("p", 1).expect("made");
    cluster.volume("v", 1 << 30).expect("made");
    cluster.volume("m", 1 << 20).expect("made");
    cluster.pool("q", 1).expect("made");
    commands().into_iter().for_each(|command| drop(cluster.state.apply(cluster.state.applied() + 1, command)));
    cluster.pass_barriers();
    let mut state = cluster.state;
    state.level = Level::THREE;
    assert!(hex(&state.encode()) == golden, "the snapshot is not the golden one:\n{}", hex(&state.encode()));
    assert_eq!(ClusterState::decode(&bytes_of(&golden)), Ok(state));
}

#[test]
fn golden_bytes_of_a_snapshot_of_level_4() {
    let golden: String = include_str!("../../../golden/snapshot-v11.hex").lines().collect();
    let mut cluster = Cluster::with_osds(3);
    coded_commands().into_iter().for_each(|command| drop(cluster.command(command)));
    let mut state = cluster.state;
    state.level = Level::FOUR;
    let pg = *state.pgs.keys().nth(5).expect("it has 32");
    state.set_salvaged(pg, true);
    assert!(hex(&state.encode()) == golden, "the snapshot is not the golden one:\n{}", hex(&state.encode()));
    assert_eq!(ClusterState::decode(&bytes_of(&golden)), Ok(state));
}
