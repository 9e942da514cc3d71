//! Clients connect to a gateway that cannot reach the metadata service.

use ashlar_test_kit::{Cluster, Nbd, freeze, signal};
use rustix::process::Signal;

#[test]
fn an_open_volume_is_served_unless_it_has_been_detached() {
    let cluster = Cluster::up(&[]);
    let address = ["kept", "gone"].map(|name| cluster.volume(name, "512"))[0].address.clone();
    let connect = |name: &str| Nbd::connect(&address, name);
    // These connections keep the sessions open, however slow the machine is.
    let _earlier = ["kept", "gone"].map(|name| {
        let mut nbd = connect(name).expect("served");
        nbd.must_write(0, &[7; 512]);
        nbd
    });
    cluster.ok(&["volume", "detach", "gone"]);
    let mds = cluster.pid("mds.1").expect("it runs");
    freeze(mds);
    std::thread::scope(|scope| {
        let detached = scope.spawn(|| connect("gone"));
        // Each of these waits a second for the metadata service, so the other client has had its turn by the end.
        let reads = [(); 3].map(|()| connect("kept").and_then(|mut nbd| nbd.read(0, 512)));
        signal(mds, Signal::CONT);
        for read in reads {
            assert_eq!(read.expect("served"), Ok(vec![7; 512]));
        }
        assert!(detached.join().expect("no panic").is_err(), "a client got the detached session");
    });
}
