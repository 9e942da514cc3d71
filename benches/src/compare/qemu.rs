//! `qemu-storage-daemon` behind a virtio driver, where a guest would have QEMU.

use crate::cluster::Cluster;
use crate::error::BenchError;
use crate::measure;
use crate::process::{check_running, require_programs};
use crate::sandbox::Sandbox;
use ashlar_test_kit::process::Daemon;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const PROGRAM: &str = "qemu-storage-daemon";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Attaches the volume, and returns the daemon that uses it over NBD, with its vhost-user socket.
pub(super) fn over_nbd(cluster: &Cluster, volume: &str) -> Result<(Daemon, PathBuf), BenchError> {
    measure::attach_nbd(cluster, volume)?;
    let server = json!({ "type": "unix", "path": cluster.folder().join("gateway/nbd.sock") });
    start(cluster.sandbox(), cluster.folder(), json!({ "driver": "nbd", "export": volume, "server": server }))
}

/// The same for a device that completes each request at once.
pub(super) fn over_nothing(sandbox: &Sandbox, parent: &Path, bytes: u64) -> Result<(Daemon, PathBuf), BenchError> {
    start(sandbox, &sandbox.folder(parent)?, json!({ "driver": "null-co", "size": bytes, "read-zeroes": false }))
}

fn start(sandbox: &Sandbox, directory: &Path, mut disk: Value) -> Result<(Daemon, PathBuf), BenchError> {
    require_programs("a guest's path", &[PROGRAM], "qemu-utils")?;
    let [socket, ready, log] = ["qemu.sock", "qemu.pid", "qemu.log"].map(|name| directory.join(name));
    disk["node-name"] = "disk".into();
    let export = json!({
        "type": "vhost-user-blk", "id": "guest", "node-name": "disk", "writable": true, "iothread": "io",
        "addr": { "type": "unix", "path": socket },
    });
    let mut command = Command::new(PROGRAM);
    // Polling would show in its CPU time, and the other rows sleep too.
    command.args(["--object", "iothread,id=io,poll-max-ns=0", "--blockdev", &disk.to_string()]);
    command.args(["--export", &export.to_string(), "--pidfile"]).arg(&ready);
    let (daemon, begin) = (sandbox.start("qemu", &mut command, &log)?, Instant::now());
    // It writes that file when its export listens.
    while !ready.exists() {
        check_running(&daemon, &log)?;
        if begin.elapsed() > TIMEOUT {
            return Err(BenchError::Late { what: format!("the start of {PROGRAM}"), waited: TIMEOUT });
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok((daemon, socket))
}
