//! Deleting pools.

use super::*;
use ControlRequest as R;

fn delete(pool: &str) -> R {
    R::PoolDelete { name: name(pool) }
}

#[test]
fn a_pool_stays_until_its_last_volume_is_gone() {
    let mut cluster = Cluster::with_volume(1, 1);
    assert!(matches!(cluster.ask(delete("p")), Err(ControlError::WrongState(_))));
    let volume = cluster.put_in_bin("v", Some(60)).expect("detached")[0].id;
    assert!(refusal(cluster.ask(delete("p"))).contains("in the bin"));
    cluster.ask(R::BinWipe { volume, at: 1 }).expect("begun");
    assert!(matches!(cluster.ask(delete("p")), Err(ControlError::Unavailable(_))));
    cluster.pass_barriers();
    cluster.ask(delete("p")).expect("empty");
    assert!(matches!(cluster.ask(delete("p")), Err(ControlError::NotFound { .. })));
    assert!(matches!(cluster.ask(R::WipeList), Ok(ControlReply::Wipes(wipes)) if wipes[0].pool_name == name("p")));
    assert!(matches!(cluster.pool("p", 1), Ok(ControlReply::Pool(pool)) if pool.id == PoolId(2)));
}

#[test]
fn both_pools_of_a_migration_stay() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.pool("q", 1).expect("created");
    cluster.ask(R::VolumeMigrate { name: name("v"), pool: name("q"), provision: None, rate: None }).expect("begun");
    assert!(refusal(cluster.ask(delete("q"))).contains("is migrating"));
    cluster.pass_all_barriers();
    assert!(refusal(cluster.ask(delete("p"))).contains("still reads"));
}

#[test]
fn work_in_progress_ends_with_the_pool_and_late_commands_change_nothing() {
    let mut cluster = Cluster::with_pool(4, 2);
    let pool = PoolId(1);
    cluster.command(Command::PoolGrow { pool, pgs: 66 }).expect("split");
    cluster.ask(R::ScrubStart { target: ScrubTarget::All, deep: true }).expect("begun");
    cluster
        .ask(R::PoolSetCopies { name: name("p"), replicas: Some(3), min_size: None, failure_domain: None })
        .expect("set");
    cluster.say(1, OsdChange::Out(true)).expect("draining");
    assert!(cluster.begin_moves() > 0);
    let PgConfig { pg, epoch, .. } = cluster.pg(0);
    cluster.ask(delete("p")).expect("empty");
    let view = cluster.state.view_since(Revision(0));
    assert!(view.pgs.is_empty() && view.scrubs.is_empty() && view.splits.is_empty() && view.turnovers.is_empty());
    let next = PgMove { pg, from: None, to: Some(OsdId(2)), reason: MoveReason::Copies };
    for late in [
        Command::PgsMove { moves: vec![(next, epoch)] },
        Command::Rebalance { pgs: vec![(pg, epoch)] },
        Command::PoolGrow { pool, pgs: 128 },
        Command::Request(R::RecoveryStatus),
    ] {
        cluster.command(late).expect("never refused");
    }
    cluster.ask(R::PgChange { pg, epoch, from: OsdId(2), change: PgChange::Resign }).expect_err("the PG is gone");
    assert_eq!(cluster.state.view_since(Revision(0)), view);
}
