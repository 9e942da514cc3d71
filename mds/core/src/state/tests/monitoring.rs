//! The bounds and the stored form of the monitoring data.

use super::*;
use crate::state::{Condition, DaemonRecord, MediaRecord, Notice, Observation};
use ControlRequest as R;
use ashlar_types::monitoring::*;

fn notice(severity: EventSeverity) -> Notice {
    Notice::new(severity, "kind", "subject", "message".into())
}

fn mute(subject: usize, seconds: u64, at: u64) -> R {
    R::HealthMute { code: "X".into(), subject: Some(subject.to_string()), reason: "r".into(), error: true, seconds, at }
}

#[test]
fn the_history_is_bounded_and_paged_and_ignores_a_repeated_observation() {
    let mut cluster = Cluster::new();
    let observation = Box::new(Observation { events: vec![notice(EventSeverity::Info); 6000], ..Default::default() });
    for version in [0, 0, 1] {
        cluster.command(Command::Observed { version, at: 1, observation: observation.clone() }).expect("applied");
    }
    let numbers = |cursor, limit| {
        let Ok(ControlReply::Events(page)) = cluster.state.event_list(cursor, limit) else { panic!("refused") };
        assert_eq!((page.oldest, page.newest), (2001, 12_000));
        page.events.iter().map(|event| event.number).collect::<Vec<_>>()
    };
    assert_eq!(numbers(EventCursor::NEWEST, 2), [11_999, 12_000]);
    assert_eq!(numbers(EventCursor::Before(2002), 2), [2001]);
    assert_eq!(numbers(EventCursor::After(0), 2), [2001, 2002]);
    assert_eq!(numbers(EventCursor::After(0), u32::MAX).len(), 1000);
    assert!(numbers(EventCursor::After(u64::MAX), 2).is_empty());
}

#[test]
fn mutes_are_bounded_and_expired_ones_make_room() {
    let mut cluster = Cluster::new();
    for seconds in [0, u64::MAX] {
        assert!(matches!(cluster.ask(mute(0, seconds, 5)), Err(ControlError::Invalid(_))));
    }
    for subject in (0..MUTES_MAX).chain([0]) {
        cluster.ask(mute(subject, 10, 0)).expect("set or replaced");
    }
    assert!(matches!(cluster.ask(mute(MUTES_MAX, 10, 9)), Err(ControlError::Limit(_))));
    cluster.ask(mute(MUTES_MAX, 10, 10)).expect("the others have expired");
    assert_eq!(cluster.state.monitoring().mutes_at(0).count(), 1);
}

#[test]
fn golden_bytes_of_monitoring() {
    let certificates = vec![CertificateInfo { what: "ca".into(), not_before: 1, not_after: 2 }];
    let info = DaemonInfo { certificates, ..DaemonInfo::default() };
    let states = [DaemonState::Up, DaemonState::Stopped, DaemonState::Silent, DaemonState::Silent];
    let records = states
        .map(|state| Some(DaemonRecord { info: info.clone(), boot: BootId(3), state, since: 4, crashes: Vec::new() }));
    let capacity = Capacity { used: 5, total: 6 };
    let ending = Some(notice(EventSeverity::Info));
    let observation = Box::new(Observation {
        daemons: DaemonKind::ALL.into_iter().map(|kind| DaemonId::new(kind, 1)).zip(records).collect(),
        media: vec![(OsdId(1), Some(MediaRecord::default())), (OsdId(2), None)],
        conditions: vec![("key".into(), Some(Condition { value: "value".into(), ending }))],
        events: vec![notice(EventSeverity::Warning), notice(EventSeverity::Error)],
        sample: Some(CapacitySample { at: 7, cluster: capacity, pools: [(PoolId(1), capacity)].into() }),
    });
    let requests = [
        mute(1, 8, 9),
        mute(2, 8, 9),
        R::HealthUnmute { code: "X".into(), subject: Some("1".into()) },
        R::DaemonForget { daemon: DaemonId::new(DaemonKind::Api, 1) },
        R::MediaErrorsClear { osd: OsdId(1) },
        R::MdsBackupDone { at: 10 },
    ];
    let (mut cluster, mut encoded) = (Cluster::at_level_5(), Vec::new());
    cluster.ask(R::OsdCreate { host: "host".into() }).expect("created");
    let observed = Command::Observed { version: 0, at: 7, observation };
    for command in [observed].into_iter().chain(requests.map(Command::Request)) {
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes), Ok(command.clone()));
        encoded.push(hex(&bytes));
        cluster.command(command).expect("applied");
    }
    encoded.push(hex(&cluster.state.encode()));
    assert_eq!(ClusterState::decode(&cluster.state.encode()), Ok(cluster.state));
    let golden = include_str!("../../../golden/monitoring-level-5.hex");
    assert!(golden.lines().eq(&encoded), "these are not the golden bytes:\n{}", encoded.join("\n"));
}
