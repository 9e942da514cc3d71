//! When primaries go back to where placement put them.

use super::*;
use ashlar_types::{Duration, Name};

const SECOND: Duration = Duration::from_millis(1000);

fn apply(state: &mut ClusterState, command: Command) {
    state.apply(state.applied() + 1, command).expect("nothing speaks against it");
}

/// Three OSDs, all started again: the last one leads nothing.
fn restarted() -> ClusterState {
    let mut state = ClusterState::new(ClusterId(1));
    let mut ask = |request| apply(&mut state, Command::Request(request));
    let register = |osd: u32, boot: u64| {
        let (osd, boot, host) = (OsdId(osd), BootId(boot + u64::from(osd)), "h".to_owned());
        ControlRequest::OsdRegister { osd, boot, address: format!("a:{}", osd.0), host, capacity: 1 << 40 }
    };
    (1..=3).for_each(|_| ask(ControlRequest::OsdCreate { host: "h".into() }));
    (1..=3).for_each(|osd| ask(register(osd, 10)));
    ask(ControlRequest::pool_create(name("v"), 3, None, None));
    ask(ControlRequest::VolumeCreate {
        name: name("v"),
        size: 512,
        pool: None,
        provision: Provision::Thin,
        wipe_freed: false,
    });
    (1..=3).for_each(|osd| ask(register(osd, 20)));
    assert!(state.out_of_place().count() > 8, "more than one round");
    state
}

fn name(text: &str) -> Name {
    Name::new(text).expect("a good name")
}

/// Gives each of a minute's seconds to `each`, with what is proposed then.
fn for_a_minute(state: &mut ClusterState, mut each: impl FnMut(&mut ClusterState, u32, Option<Command>)) {
    let mut detector = Detector::default();
    for second in 0..60 {
        // That the OSDs are silent is beside the point.
        detector.check(state, SECOND, slack::Slack::default(), &config());
        let proposed = detector.rebalance(state, &config());
        each(state, second, proposed);
    }
}

#[test]
fn primaries_go_back_in_a_few_seconds_also_while_snapshots_are_taken() {
    let (mut state, mut rounds) = (restarted(), Vec::new());
    for_a_minute(&mut state, |state, second, proposed| {
        let name_of_it = name(&format!("s{second}"));
        let snapshot = ControlRequest::SnapshotCreate { volume: name("v"), name: name_of_it, taken_at: 0, thin: false };
        if second % 10 == 0 {
            apply(state, Command::Request(snapshot));
        }
        rounds.extend(proposed.is_some().then_some(second));
        proposed.into_iter().for_each(|command| apply(state, command));
    });
    assert_eq!(state.out_of_place().count(), 0);
    assert!(rounds.iter().all(|second| (20..30).contains(second)), "{rounds:?}");
}

#[test]
fn a_round_that_brings_nothing_is_followed_by_a_whole_pause() {
    let mut rounds = Vec::new();
    for_a_minute(&mut restarted(), |_, second, proposed| rounds.extend(proposed.map(|_| second)));
    assert_eq!(rounds, [20, 41]);
}
