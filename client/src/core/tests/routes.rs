//! What a session keeps of a large cluster.

use super::*;

#[test]
fn sessions_share_the_routes_that_they_are_offered_and_follow_them() {
    let first = view(1, 4096, 1, Some(0));
    let routes = Arc::new(Routes::default().after(&first));
    let mut rigs = [(); 3].map(|()| Rig::new(grant(1 << 40), ClientLimits::default()));
    for rig in &mut rigs {
        rig.client.offer_routes(routes.clone());
        rig.step(ClientEvent::View(Arc::new(first.clone())));
    }
    assert_eq!((Arc::strong_count(&routes.osds), Arc::strong_count(&routes.pools[&POOL].0)), (4, 4));

    let [rig, ..] = &mut rigs;
    rig.submit(1, BlockOp::Read { offset: 0, len: 4096 });
    rig.welcome(0);
    assert_eq!(rig.sent().iter().map(|request| request.epoch).collect::<Vec<_>>(), [Epoch(1)]);
    let second = view(2, 4096, 2, Some(0));
    let newer = Arc::new(routes.after(&second));
    rig.client.offer_routes(newer.clone());
    rig.step(ClientEvent::View(Arc::new(second)));
    assert_eq!(rig.sent().iter().map(|request| request.epoch).collect::<Vec<_>>(), [Epoch(2)]);
    assert_eq!(Arc::strong_count(&newer.pools[&POOL].0), 2);
}
