//! U1 and U2: a new program in a cluster of level 1.

use super::*;
use ashlar_types::capability::TlsScope;

/// A group of one on the golden state of version 8, which has two OSDs that are up.
struct Old {
    node: MetadataNode,
    disk: DurableState,
}

impl Old {
    fn new() -> Old {
        let hex: String = include_str!("../../../golden/snapshot-v8.hex").lines().collect();
        let data: Vec<u8> =
            (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect();
        let config = NodeConfig::new(MdsId(1), [(MdsId(1), "h:1".to_owned())].into(), ClusterId(7), 7);
        let config = NodeConfig { snapshot_entries: 1, ..config };
        let mut disk = DurableState::bootstrap(&config);
        (disk.snapshot.index, disk.snapshot.data) = (1000, data.into());
        let mut old = Old { node: MetadataNode::restore(config, disk.clone()).expect("readable"), disk };
        old.give(NodeEvent::Timer);
        old
    }

    fn give(&mut self, event: NodeEvent) -> Option<Result<ControlReply, ControlError>> {
        let (mut actions, mut answer) = (Vec::new(), None);
        self.node.step(Tick(1), event, &mut actions);
        for action in actions {
            match action {
                NodeAction::Persist(persist) => {
                    let token = persist.token;
                    self.disk.apply(persist);
                    answer = answer.or(self.give(NodeEvent::Persisted { token }));
                }
                NodeAction::Reply { result, .. } => answer = Some(result),
                _ => {}
            }
        }
        answer
    }

    fn ask(&mut self, request: ControlRequest) -> Result<ControlReply, String> {
        self.give(NodeEvent::Request { id: 1, request }).expect("answered").map_err(|refusal| refusal.to_string())
    }

    fn osds_support(&mut self, level: Level) {
        for (osd, boot) in self.node.state().osds_up().collect::<Vec<_>>() {
            self.give(NodeEvent::OsdLevel { osd, boot, level });
        }
    }

    fn raise(&mut self, force: bool) -> Result<ControlReply, String> {
        self.ask(ControlRequest::LevelRaise { level: Level::TWO, force })
    }

    fn tls(&self) -> TlsScope {
        self.node.view_since(Revision(0)).data_path.tls_scope()
    }

    /// The newest of any log entry, and the snapshot's.
    fn versions(&self) -> (Option<u8>, u8) {
        (self.disk.entries.iter().filter_map(|entry| entry.data.get(2).copied()).max(), self.disk.snapshot.data[2])
    }
}

#[test]
fn nothing_new_is_written_before_the_level_is_raised() {
    let mut old = Old::new();
    let name = ashlar_types::Name::new("q").expect("a name");
    let new = ControlRequest::OsdSetClass { osd: OsdId(1), class: Some(name.clone()) };
    old.ask(ControlRequest::pool_create(name, 1, None, None)).expect("made");
    assert!(old.ask(new.clone()).expect_err("too early").contains("upgrade finish"));
    assert_eq!(old.versions(), (Some(10), 8));
    old.osds_support(Level::TWO);
    old.raise(false).expect("all are new");
    old.ask(new).expect("known by now");
    assert_eq!(old.versions(), (Some(11), 9));
}

#[test]
fn an_old_daemon_holds_the_level_even_against_force() {
    let mut old = Old::new();
    old.osds_support(Level::ONE);
    assert!(old.raise(true).expect_err("refused").contains("osd.1, osd.2 must be restarted"));
}

#[test]
fn a_silent_daemon_holds_the_level_unless_forced() {
    let mut old = Old::new();
    assert!(old.raise(false).expect_err("refused").contains("--force"));
    old.raise(true).expect("forced");
    assert_eq!(old.node.state().level(), Level::TWO);
}

#[test]
fn below_level_5_reports_are_served_from_memory_and_nothing_is_stored() {
    use ashlar_types::monitoring::{DaemonId, DaemonKind, DaemonReport, EventCursor};
    let (mut old, id) = (Old::new(), DaemonId::new(DaemonKind::Api, "a"));
    let before = old.node.state().clone();
    old.give(NodeEvent::MonitorTimer { unix_ms: 1000 });
    let report = DaemonReport::new(id.clone(), BootId(1), Default::default(), 1000);
    old.ask(ControlRequest::DaemonReport(Box::new(report))).expect("accepted");
    old.give(NodeEvent::MonitorTimer { unix_ms: 2000 });
    let Ok(ControlReply::Monitor(status)) = old.ask(ControlRequest::MonitorStatus) else { panic!("refused") };
    assert!(status.daemons.iter().any(|daemon| daemon.id == id) && status.recording_since.is_none());
    let events = ControlRequest::EventList { cursor: EventCursor::NEWEST, limit: 1 };
    for request in [events, ControlRequest::MdsBackupDone { at: 0 }] {
        assert!(old.ask(request).expect_err("too early").contains("upgrade finish"));
    }
    assert_eq!(*old.node.state(), before);
}

#[test]
fn below_level_6_scrubs_are_scheduled_with_released_requests() {
    use ashlar_types::operations::SettingChange;
    let mut old = Old::new();
    let wishes = |old: &Old| old.node.view_since(Revision(0)).scrubs.values().filter(|it| it.wish.is_some()).count();
    let cancel = ControlRequest::ScrubCancel { target: ashlar_types::scrub::ScrubTarget::All };
    old.ask(cancel).expect("cancelled");
    old.give(NodeEvent::WallClock { unix: 1000 });
    old.give(NodeEvent::WallClock { unix: 30 * 24 * 3600 });
    assert!(wishes(&old) > 0 && old.node.state().scrubs_since().is_empty());
    let change = SettingChange::RecoveryRateMin(Some(1 << 20));
    assert!(old.ask(ControlRequest::SettingSet { change }).expect_err("too early").contains("level 6"));
}

#[test]
fn mirrors_need_level_5() {
    use ashlar_types::mirror::{MirrorAction, MirrorChange, MirrorId, MirrorSettings};
    let (mut old, name) = (Old::new(), ashlar_types::Name::new("m").expect("a name"));
    let settings = MirrorSettings { rpo_seconds: 30, keep: 1, pool: None, notes: [].into() };
    let action = MirrorAction::Adopt { peer: name.clone(), volumes: vec![name.clone()], settings };
    let adopt = ControlRequest::from(MirrorChange { id: MirrorId(1), name, expected: None, at: 1, action });
    old.ask(ControlRequest::LevelRaise { level: Level::FOUR, force: true }).expect("raised");
    assert!(old.ask(adopt).expect_err("too early").contains("needs level 5"));
    let listed = old.ask(ControlRequest::MirrorList(Box::default()));
    assert!(matches!(&listed, Ok(ControlReply::Mirrors(list)) if list.mirrors.is_empty()), "{listed:?}");
}

#[test]
fn the_raise_to_level_8_turns_tls_between_hosts_on_if_all_daemons_have_certificates() {
    for (has_certificates, scope) in
        [(Some(true), TlsScope::BetweenHosts), (Some(false), TlsScope::Off), (None, TlsScope::Off)]
    {
        let mut old = Old::new();
        old.node.config.has_certificates = has_certificates;
        old.ask(ControlRequest::LevelRaise { level: Level::SEVEN, force: true }).expect("raised");
        old.ask(ControlRequest::DataTlsSet { on: false }).expect("as it is");
        old.node.on_key_tick(Tick(1));
        assert!(old.ask(ControlRequest::DataTlsReset).expect_err("too early").contains("needs level 8"));
        assert_eq!(old.tls(), TlsScope::Off);
        old.ask(ControlRequest::LevelRaise { level: Level::EIGHT, force: true }).expect("raised");
        assert_eq!(old.tls(), scope);
    }
}

#[test]
fn the_default_of_tls_follows_the_certificates_and_yields_to_the_operator() {
    let (mut old, mut now) = (Old::new(), Tick(1));
    old.ask(ControlRequest::LevelRaise { level: Level::EIGHT, force: true }).expect("raised");
    for (has_certificates, request, scope) in [
        (Some(true), ControlRequest::DataTlsReset, TlsScope::BetweenHosts),
        (None, ControlRequest::PoolList, TlsScope::BetweenHosts),
        (Some(false), ControlRequest::PoolList, TlsScope::Off),
        (Some(false), ControlRequest::DataTlsSet { on: false }, TlsScope::Off),
        (Some(true), ControlRequest::PoolList, TlsScope::Off),
        (Some(true), ControlRequest::DataTlsSet { on: true }, TlsScope::Everywhere),
        (Some(true), ControlRequest::DataTlsReset, TlsScope::BetweenHosts),
    ] {
        old.node.config.has_certificates = has_certificates;
        now = now + Duration::from_millis(2000);
        old.node.on_key_tick(now);
        old.ask(request.clone()).expect("accepted");
        assert_eq!(old.tls(), scope, "{has_certificates:?}, {request:?}");
    }
}
