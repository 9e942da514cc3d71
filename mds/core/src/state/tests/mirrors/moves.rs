//! Mirrored volumes that migrate.

use super::*;

fn migrate() -> ControlRequest {
    ControlRequest::VolumeMigrate { name: name("v"), pool: name("q"), provision: None, rate: None }
}

fn moving(mut side: Side) -> (Side, JobId) {
    side.0.pool("q", 1).expect("made");
    let job = side.0.migrate("q", None).expect("begun").id;
    (side, job)
}

#[test]
fn a_primary_takes_its_points_along_and_takes_new_ones_meanwhile() {
    let (mut side, job) = moving(Side::primary(2));
    side.0.copy_until_cutover(job);
    assert_eq!(side.mirror().members[0].volume, Some(side.volume().id()));
    side.run([A::Take { point: PointId(3) }]);
    side.0.copy_layer(job);
    assert_eq!((side.points(), side.backing().pool, side.0.jobs()), (vec![1, 2, 3], PoolId(2), vec![]));
    assert_eq!(side.0.state.group_volumes(&PointId(1).snapshot()).count(), 2);
}

#[test]
fn a_replica_moves_between_two_transfers() {
    let (mut side, job) = moving(Side::replica());
    side.run([begin(Some(1), 2)]);
    side.0.copy_layer(job);
    assert_eq!(side.0.jobs()[0].waits_for.as_deref(), Some("the end of its mirror's transfer"));
    side.run([commit()]);
    side.0.copy_until_cutover(job);
    side.run([promote(true)]);
    side.0.copy_layer(job);
    assert_eq!((side.points().last(), side.backing().pool, side.0.jobs()), (Some(&2), PoolId(2), vec![]));
}

#[test]
fn a_move_does_not_wait_for_a_transfer_that_cannot_go_on() {
    let settings =
        vec![ashlar_types::mirror::VolumeSettings { encrypted: true, ..Default::default() }, Default::default()];
    let encrypt = A::Configure { labels: vec![Default::default(); 2], settings };
    for obstacle in [encrypt, A::Resync(ashlar_types::mirror::Resync::Full)] {
        let (mut side, job) = moving(Side::replica());
        side.run([begin(Some(1), 2)]);
        side.0.copy_layer(job);
        side.run([obstacle]);
        assert!(side.mirror().incoming.is_none() && !side.mirror().members[0].settings.encrypted);
        side.0.copy_until_cutover(job);
    }
}

#[test]
fn below_level_6_a_mirrored_volume_stays() {
    let mut side = Side::primary(0);
    side.0.pool("q", 1).expect("made");
    side.0.lower_level(Level(5));
    side.refuses(migrate(), "ashlar mirror disable g");
}
