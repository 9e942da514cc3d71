//! The daemons' logs: JSON, rotation and their options.

use ashlar_test_kit::{Cluster, Daemons, kill, run, run_ok};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

fn json_lines(path: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).expect("a log");
    text.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON: {line}"))).collect()
}

#[test]
fn the_logs_of_up_are_json_and_rotate_while_the_daemons_run() {
    let cluster = Cluster::with_ports();
    let settings = [("ASHLAR_LOG_FORMAT", "json"), ("ASHLAR_LOG_MAX_SIZE", "4KiB"), ("ASHLAR_LOG_KEEP", "2")];
    run_ok(cluster.command(&["up", "--osds", "1", "--osd-size", "256MiB"]).envs(settings));
    run_ok(cluster.command(&["osd", "list"]).envs(settings));
    let logs = cluster.dir().join("logs");
    std::fs::remove_file(logs.join("mds.1.log")).expect("ours");
    // Each restart logs the configuration, which takes more than 2 KiB.
    for _ in 0..10 {
        cluster.ok(&["gateway", "restart"]);
    }
    cluster.ok(&["down"]);

    assert!(logs.join("gateway.log.2").exists() && !logs.join("gateway.log.3").exists());
    for path in std::fs::read_dir(&logs).expect("ours").map(|entry| entry.expect("listed").path()) {
        assert!(path.metadata().expect("listed").len() <= 4096, "{path:?}");
        assert!(json_lines(&path).iter().all(|line| line["timestamp"].is_string() && line["level"].is_string()));
    }
    for name in ["gateway.log", "mds.1.log"] {
        assert!(json_lines(&logs.join(name)).iter().any(|line| line["fields"]["message"] == "ended"), "{name}");
    }
}

#[test]
fn log_options_are_checked_and_survive_a_restart_in_place() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let [config, osd_config, log] = ["gateway/config.toml", "osd.1/config.toml", "own.log"]
        .map(|name| format!("{}/{name}", cluster.dir().display()));
    for (option, value, expected) in [
        ("--log-keep", "0", "from 1 to 100"),
        ("--log-keep", "2", "need --log-file"),
        ("--log-max-size", "1KiB", "at least 4KiB"),
        ("--log-file", &format!("{log}/missing"), "cannot open the log file"),
    ] {
        let error = cluster.fails(&["gateway", "--config", &config, option, value]);
        assert!(error.contains(expected), "{error}");
    }
    let refused = run(cluster.command(&["gateway", "--config", &config]).env("ASHLAR_LOG_FORMAT", "xml"));
    assert_eq!(refused.stderr, "ashlar: $ASHLAR_LOG_FORMAT: expected text or json\n");

    // The disk is in use, and the error that says so is JSON too.
    assert!(!cluster.run(&["osd", "--config", &osd_config, "--log-format=json", "--log-file", &log]).ok);
    assert_eq!(json_lines(log.as_ref()).last().expect("a line")["level"], "ERROR");

    kill(cluster.pid("gateway").expect("it runs"));
    let mut daemons = Daemons::default();
    daemons.start(
        "gateway",
        &mut cluster.command(&["gateway", "--config", &config, "--log-format=json", "--log-file", &log]),
    );
    cluster.wait_until_ok("the gateway does not restart", TIMEOUT, &["gateway", "restart", "--config", &config]);
    daemons.kill_all();
    assert_eq!(json_lines(log.as_ref()).iter().filter(|line| line["fields"]["daemon"] == "gateway").count(), 2);
}
