//! `qemu-storage-daemon` between a virtio driver and the gateway's NBD socket, where a guest would have QEMU.

use crate::cluster::Cluster;
use crate::error::BenchError;
use crate::measure;
use crate::process::{Daemon, require_programs};
use serde_json::json;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

const PROGRAM: &str = "qemu-storage-daemon";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Attaches the volume, and returns the daemon with its vhost-user socket.
pub(super) fn start(cluster: &Cluster, volume: &str) -> Result<(Daemon, PathBuf), BenchError> {
    require_programs("the row qemu-nbd", &[PROGRAM], "qemu-utils")?;
    measure::attach_nbd(cluster, volume)?;
    let [nbd, socket, ready, log] =
        ["gateway/nbd.sock", "qemu.sock", "qemu.pid", "qemu.log"].map(|name| cluster.folder().join(name));
    let disk =
        json!({ "driver": "nbd", "node-name": "disk", "export": volume, "server": { "type": "unix", "path": nbd } });
    let export = json!({
        "type": "vhost-user-blk", "id": "guest", "node-name": "disk", "writable": true, "iothread": "io",
        "addr": { "type": "unix", "path": socket },
    });
    let mut command = Command::new(PROGRAM);
    // Polling would show in its CPU time, and the other rows sleep too.
    command.args(["--object", "iothread,id=io,poll-max-ns=0", "--blockdev", &disk.to_string()]);
    command.args(["--export", &export.to_string(), "--pidfile"]).arg(&ready);
    let (daemon, begin) = (cluster.sandbox().start("qemu", &mut command, &log)?, Instant::now());
    // It writes that file when its export listens.
    while !ready.exists() {
        daemon.check_running(&log)?;
        if begin.elapsed() > TIMEOUT {
            return Err(BenchError::Late { what: format!("the start of {PROGRAM}"), waited: TIMEOUT });
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok((daemon, socket))
}
