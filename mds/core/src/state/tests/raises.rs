//! The conversions that a raise of the level starts.

use super::*;

/// States of 0.1.0, one of them with a volume that a tenant knows only by its name.
fn first_states() -> Vec<ClusterState> {
    let mut cluster = Cluster { state: ClusterState::at_level(ClusterId(7), Level(4)) };
    cluster.add_first_osds(3);
    cluster.ask(ControlRequest::pool_create(name("p"), 3, Some(1), None)).expect("made");
    cluster.volume("v", 1 << 30).expect("made");
    let claim = r#"{"id":"1","project_id":"a","cluster_name":"v","pool":"p","size":1,"status":"available"}"#;
    let key = format!("{}1", ashlar_types::owner::VOLUMES);
    cluster.records(records::put(&key, claim)).expect("nothing is asked");
    [cluster.state].into_iter().chain(released::states()).collect()
}

fn raise(level: Level) -> ControlRequest {
    ControlRequest::LevelRaise { level, force: false }
}

#[test]
fn a_raise_that_skips_levels_does_what_the_raises_in_between_do() {
    for (state, from) in first_states().into_iter().flat_map(|state| [4, 5, 6].map(|from| (state.clone(), from))) {
        let mut cluster = Cluster { state };
        cluster.ask(raise(Level(from))).expect("raised");
        if cluster.state.rules().has_history() {
            cluster.command(Command::EraBegin { id: 1 }).expect("never refused");
        }
        // All steps get the index of the single raise, so that their revisions are equal.
        let mut stepwise = ClusterState { applied: cluster.state.applied + 1, ..cluster.state.clone() };
        (from + 1..=Level::NEWEST.0).for_each(|level| drop(stepwise.level_raise(Level(level))));
        stepwise.report_touched();
        cluster.ask(raise(Level::NEWEST)).expect("raised");
        assert_eq!(cluster.state, stepwise, "from level {from}");
    }
}

#[test]
fn a_volume_of_the_first_release_gets_its_owner_and_an_identity_with_the_first_era() {
    let mut cluster = Cluster { state: first_states().remove(0) };
    assert_eq!(cluster.show("v").expect("it exists").owner, None);
    cluster.ask(raise(Level::NEWEST)).expect("raised");
    cluster.command(Command::EraBegin { id: 1 }).expect("never refused");
    let volume = cluster.show("v").expect("it exists");
    assert!(volume.identity().is_some() && volume.owner.is_some_and(|owner| owner.project == "a"));
    assert_eq!(cluster.pg(0).min_size, 2);
}
