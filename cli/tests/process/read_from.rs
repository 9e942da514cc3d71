//! The gateway's `read_from`, in a cluster whose OSDs name three hosts.

use crate::production::ByHand;
use ashlar_test_kit::{Nbd, binary, run, wait_until};
use std::process::Command;
use std::time::Duration;

/// Enough for the primaries to be on several hosts.
const CHUNKS: u8 = 16;
const PATIENCE: Duration = Duration::from_secs(90);

fn offset(chunk: u8) -> u64 {
    u64::from(chunk) << 22
}

/// The reads that OSDs have reported: on `host-2`, and on the other hosts.
fn served(cluster: &ByHand) -> [u64; 2] {
    let mut reads = [0; 2];
    for osd in cluster.json(&["perf"])["osds"].as_array().expect("a list") {
        reads[usize::from(osd["id"] != 2)] += osd["stages"]["read"]["count"].as_u64().unwrap_or(0);
    }
    reads
}

/// Reads from every chunk, and returns how many of the reads other hosts have served.
fn remote_reads(cluster: &ByHand, nbd: &mut Nbd) -> u64 {
    let before = served(cluster);
    for chunk in 0..CHUNKS {
        assert!(nbd.must_read(offset(chunk), 8192) == [chunk + 1; 8192]);
    }
    wait_until("the OSDs report the reads", PATIENCE, || match served(cluster) {
        [local, remote] if local + remote >= before[0] + before[1] + u64::from(CHUNKS) => Ok(()),
        now => Err(format!("{now:?} after {before:?}")),
    });
    served(cluster)[1] - before[1]
}

fn restart_gateway(cluster: &mut ByHand, config: &str) -> Nbd {
    cluster.daemons.kill("gateway");
    cluster.run_daemon("gateway", "gateway", config);
    let address = cluster.attach("v");
    wait_until("the gateway serves the volume", PATIENCE, || Nbd::connect(&address, "v").map_err(|it| it.to_string()))
}

#[test]
fn a_gateway_reads_on_its_own_host_unless_it_is_told_to_use_the_primaries() {
    let mut cluster = ByHand::start(1);
    let path = cluster.folder.path().join("gateway.toml");
    let config = std::fs::read_to_string(&path).expect("ours") + "host = \"host-2\"\n";

    let mut nbd = restart_gateway(&mut cluster, &format!("{config}read_from = \"primary\"\n"));
    for chunk in 0..CHUNKS {
        nbd.must_write(offset(chunk), &[chunk + 1; 8192]);
    }
    (0..3).for_each(|_| assert_ne!(remote_reads(&cluster, &mut nbd), 0));

    for setting in ["", "read_from = \"local\"\n"] {
        let mut nbd = restart_gateway(&mut cluster, &format!("{config}{setting}"));
        wait_until("all reads are local", PATIENCE, || match remote_reads(&cluster, &mut nbd) {
            0 => Ok(()),
            remote => Err(format!("{remote} remote reads")),
        });
    }

    std::fs::write(&path, format!("{config}read_from = \"nearest\"\n")).expect("ours");
    let refused = run(Command::new(binary()).args(["gateway", "--config"]).arg(&path));
    assert!(!refused.ok && refused.stderr.contains("`local` or `primary`"), "{}", refused.stderr);
}
