//! The tagged log and snapshot. The golden files pin the stored names of variants and fields: only add to them.

use super::*;
use ashlar_types::control::PropertyChange;
use ashlar_types::mirror::{Mirror, Resync};
use ashlar_types::tagged::{self, TaggedError};

fn level_5_requests() -> Vec<Command> {
    use ControlRequest as R;
    let changes = vec![
        PropertyChange::SetLabel { key: "k".into(), value: "v".into() },
        PropertyChange::RemoveLabel { key: "old".into() },
    ];
    let requests = [
        R::VolumeUpdate { name: name("v"), changes },
        R::VolumeRename { name: name("a"), to: name("c") },
        R::SnapshotRename { volume: name("x"), name: name("one"), to: name("first") },
        R::PoolDelete { name: name("coded") },
    ];
    requests.map(Command::Request).to_vec()
}

/// The golden states of 0.1.0, raised to level 5.
fn raised_states() -> Vec<ClusterState> {
    let raise = |state| {
        let mut cluster = Cluster { state };
        cluster.ask(ControlRequest::LevelRaise { level: Level(5), force: false }).expect("raised");
        cluster.state
    };
    let mut states = released::states().map(raise).to_vec();
    level_5_requests().into_iter().for_each(|command| {
        let index = states[2].applied() + 1;
        drop(states[2].apply(index, command));
    });
    states
}

#[test]
fn golden_bytes_of_all_kinds_of_log_entries() {
    let commands = [
        released::commands_of_version_10(),
        released::commands_of_version_11(),
        released::commands_of_version_12(),
        level_5_requests(),
    ]
    .concat();
    let encoded: Vec<_> = commands.iter().map(|command| hex(&command.encode())).collect();
    let golden = include_str!("../../../golden/command-v13-all.hex");
    assert!(golden.lines().eq(&encoded), "log entries are not the golden ones:\n{}", encoded.join("\n"));
    for (line, command) in golden.lines().zip(commands) {
        assert_eq!(Command::decode(&bytes_of(line)), Ok(command));
    }
}

#[test]
fn golden_bytes_of_raised_states() {
    let encoded: Vec<_> = raised_states().iter().map(|state| hex(&state.encode())).collect();
    let golden = include_str!("../../../golden/snapshot-v12-raised.hex");
    assert!(golden.lines().eq(&encoded), "snapshots are not the golden ones:\n{}", encoded.join("\n"));
    for (line, state) in golden.lines().zip(raised_states()) {
        assert_eq!(ClusterState::decode(&bytes_of(line)), Ok(state));
    }
}

#[test]
fn golden_bytes_of_mirrors() {
    let commands: Vec<_> = mirrors::requests().into_iter().map(Command::Request).collect();
    let (mut cluster, mut states) = (Cluster::with_pool(1, 1), Vec::new());
    for command in &commands {
        cluster.command(command.clone()).expect("accepted");
        // Together, these states have every optional field.
        let is_rich =
            |mirror: &Mirror| mirror.wants_point || mirror.trouble.is_some() || mirror.resync == Some(Resync::Full);
        states.extend(cluster.state.mirrors().any(is_rich).then(|| cluster.state.volumes.mirrors().clone()));
    }
    let entries = commands.iter().map(Command::encode);
    let encoded: Vec<_> =
        entries.chain(states.iter().map(|state| tagged::append(Vec::new(), state))).map(|bytes| hex(&bytes)).collect();
    let mut golden = include_str!("../../../golden/mirrors.hex").lines();
    assert!(golden.clone().eq(&encoded), "mirrors are not the golden ones:\n{}", encoded.join("\n"));
    for (command, line) in commands.into_iter().zip(&mut golden) {
        assert_eq!(Command::decode(&bytes_of(line)), Ok(command));
    }
    for (state, line) in states.into_iter().zip(golden) {
        assert_eq!(tagged::decode(&bytes_of(line)), Ok(state));
    }
}

#[test]
fn golden_bytes_of_tls_between_hosts() {
    let commands = [Command::CertificatesFound { everywhere: true }, Command::Request(ControlRequest::DataTlsReset)];
    assert!(commands.iter().all(|command| command.level() == Level::EIGHT));
    let encoded = commands.map(|command| hex(&command.encode()));
    assert!(include_str!("../../../golden/default-tls.hex").lines().eq(&encoded), "{}", encoded.join("\n"));
}

#[test]
fn golden_bytes_of_the_removal_of_a_gateway() {
    let command = Command::Request(ControlRequest::GatewayRemove { gateway: "host-2".into() });
    let golden = include_str!("../../../golden/gateway-remove.hex").trim_end();
    assert_eq!(hex(&command.encode()), golden);
    assert_eq!(Command::decode(&bytes_of(golden)), Ok(command));
}

#[test]
fn golden_bytes_of_locality() {
    let commands = [
        Command::Request(ControlRequest::PoolSetLocal { name: name("p"), delay: Some(300) }),
        Command::PrimariesFollow { pgs: vec![(PgId { pool: PoolId(1), index: 2 }, Epoch(3), OsdId(4))] },
    ];
    assert!(commands.iter().all(|command| command.level() == Level::SEVEN));
    let encoded = commands.map(|command| hex(&command.encode()));
    assert!(include_str!("../../../golden/locality.hex").lines().eq(&encoded), "{}", encoded.join("\n"));
}

#[test]
fn golden_bytes_of_locks_and_sources() {
    use ashlar_types::lock::{LockMode, LockRule, LockTime};
    use ashlar_types::source::{Contents, Import, Source};
    let (rule, at) = (LockRule { mode: LockMode::Compliance, seconds: 9 }, LockTime { running: 1, unix: 2 });
    let source = |contents| Source { address: "h:1".into(), export: "e".into(), size: 512, contents, uses_tls: true };
    let import = Import {
        name: name("w"),
        pool: None,
        source: source(Contents::Backup("b".into())),
        rate: None,
        encrypt: false,
        sector_size: Default::default(),
        wipe_freed: false,
    };
    let sampled = Box::new(source(Contents::Sampled("a".into())));
    let commands = [
        Command::Request(ControlRequest::SnapshotLock { snapshots: vec![disk("v@s")], rule, at }),
        Command::LockClock { now: at },
        Command::Request(ControlRequest::SourceImport(Box::new(import))),
        Command::Request(ControlRequest::SourceSet { name: name("w"), source: sampled, accept_change: true }),
        Command::Request(ControlRequest::SnapshotUnlock { snapshot: disk("v@s") }),
    ];
    assert!(commands.iter().all(|command| command.level() == Level::SEVEN));
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.snapshot("v", "s").expect("taken");
    commands[..4].iter().for_each(|command| drop(cluster.command(command.clone()).expect("accepted")));
    let stored = ashlar_types::tagged::encode(&(&cluster.state.volumes.locks(), &cluster.state.volumes.sources()));
    let encoded = Vec::from_iter(commands.iter().map(Command::encode).chain([stored]).map(|bytes| hex(&bytes)));
    assert!(include_str!("../../../golden/locks-and-sources.hex").lines().eq(&encoded), "{}", encoded.join("\n"));
}

/// Renames an optional field, as if a newer binary had written another one.
fn with_unknown_field(mut bytes: Vec<u8>, field: &str) -> Vec<u8> {
    let at = bytes.windows(field.len()).position(|window| window == field.as_bytes()).expect("the field is stored");
    bytes[at] = b'_';
    let checksum = crc32c::crc32c(&bytes[8..]);
    bytes[4..8].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

#[test]
fn what_a_newer_binary_has_written_is_refused() {
    let is_unknown = |error| matches!(error, FormatError::Tagged { source: TaggedError::UnknownField(_), .. });
    let entry = Command::Request(ControlRequest::pool_create(name("p"), 3, None, None)).encode();
    assert!(Command::decode(&with_unknown_field(entry, "min_size")).is_err_and(is_unknown));
    for field in ["labels", "fixed_pgs"] {
        assert!(ClusterState::decode(&with_unknown_field(raised_states()[2].encode(), field)).is_err_and(is_unknown));
    }
    let level = Level(Level::NEWEST.0 + 1);
    assert_eq!(
        ClusterState::decode(&ClusterState::at_level(ClusterId(7), level).encode()),
        Err(FormatError::Level(level))
    );
}

#[test]
fn a_command_needs_the_level_of_what_it_wraps() {
    let change = RecordsChange { command: Some(ControlRequest::DataTlsReset), ..RecordsChange::default() };
    let command = Box::new(Command::Request(ControlRequest::RecordsChange(Box::new(change))));
    assert_eq!(Command::Seeded { seed: 1, command }.audited(7, "ann").level(), Level::EIGHT);
}
