//! The volume API that `up` starts: how clients find it and sign in. What it answers is tested in its own package.

use crate::health::{TIMEOUT, first_problem};
use crate::support::advice;
use ashlar_test_kit::rest::{ask, sign_in};
use ashlar_test_kit::{Cluster, Nbd, Project, run_ok, signal, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

fn is_signed_in(cluster: &Cluster) -> bool {
    sign_in(cluster).is_ok_and(|(head, _)| head.starts_with("HTTP/1.1 201"))
}

/// Of the API, as `up` tells it.
fn address(up: &Value) -> String {
    let url = up["api"].as_str().expect("a URL");
    url.trim_start_matches("http://").trim_end_matches("/v3").to_owned()
}

#[test]
fn the_master_key_has_its_released_name_and_a_clearer_one() {
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["down"]);
    let [new, old, config] = ["api-master-key", "master-key", "api/config.toml"].map(|name| cluster.dir().join(name));
    let read = |path: &std::path::Path| std::fs::read_to_string(path).expect("there");
    let key = read(&old);
    assert!(!old.is_symlink() && read(&new) == key);
    // The second round has lost its configuration, and in the third the operator has renamed the file.
    for (round, used) in [&old, &old, &new].into_iter().enumerate() {
        match round {
            1 => std::fs::remove_file(&config).expect("ours"),
            2 => std::fs::rename(&old, &new).expect("ours"),
            _ => {}
        }
        cluster.up_again(&[]);
        assert!(read(&config).contains(used.to_str().expect("text")), "round {round}: {}", read(&config));
        assert_eq!(read(&new), key, "round {round}");
        cluster.ok(&["down"]);
    }
}

#[test]
fn up_serves_the_volume_api_and_says_how_to_sign_in() {
    let cluster = Cluster::up(&["--osds", "1"]);
    assert!(is_signed_in(&cluster));
    for name in ["openrc", "clouds.yaml", "master-key"] {
        let mode = std::fs::metadata(cluster.dir().join(name)).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    let before = std::fs::read(cluster.dir().join("openrc")).expect("there");
    cluster.ok(&["down"]);
    cluster.up_again(&[]);
    assert_eq!(std::fs::read(cluster.dir().join("openrc")).expect("there"), before);
    assert!(is_signed_in(&cluster), "the identity is the cluster's, not the process's");
}

#[test]
fn who_has_the_machine_can_have_the_administrator_again() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let openrc = || cluster.read("openrc");
    let before = openrc();
    cluster.ok(&["identity", "restore-admin"]);
    assert_ne!(openrc(), before, "a new password");
    assert!(is_signed_in(&cluster));
}

#[test]
fn a_cluster_from_before_the_api_gets_one() {
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["down"]);
    let path = cluster.dir().join("cluster.toml");
    let text = std::fs::read_to_string(&path).expect("written by up");
    let (before, after) = text.split_once("[api]\n").expect("an entry");
    let (_, after) = after.split_once("\n\n").expect("one line");
    std::fs::write(&path, format!("{before}{after}")).expect("ours");
    let up: Value = cluster.up_again(&[]);
    let address = address(&up);
    wait_until("it answers", Duration::from_secs(5), || {
        let (head, _) = ask(&address, "GET /healthcheck", "", "").map_err(|error| error.to_string())?;
        if head.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(head) }
    });
    assert!(is_signed_in(&cluster), "openrc names where it is now");
}

/// Every 64 MiB of a volume.
const MARKS: [u8; 4] = [1, 5, 9, 15];

fn has_marks(nbd: &mut Nbd, extra: u8) {
    for mark in MARKS {
        let data = nbd.must_read(u64::from(mark) << 26, 1 << 20);
        assert!(data.iter().all(|byte| *byte == mark + extra), "mark {mark}");
    }
}

fn write_marks(nbd: &mut Nbd, extra: u8) {
    for mark in MARKS {
        nbd.must_write(u64::from(mark) << 26, &vec![mark + extra; 1 << 20]);
    }
}

#[test]
fn a_volume_keeps_its_data_on_its_way_to_another_pool() {
    let cluster = Cluster::with_ports();
    let up = cluster.up_again(&[]);
    // With fewer copies it has more room, and is less safe.
    cluster.ok(&["pool", "create", "other", "--replicas", "2"]);
    cluster.wait_in_sync(Duration::from_secs(20));
    let project = Project::open(&cluster, vec![address(&up)]);
    let made = project.expect(0, "POST /v3/volumes", &json!({"volume": {"size": 1}}));
    let path = format!("/v3/volumes/{}", made["volume"]["id"].as_str().expect("an id"));
    let until = |field: &str, expected: &str| {
        let mut volume = Value::Null;
        wait_until(expected, Duration::from_secs(60), || {
            volume = project.expect(0, &format!("GET {path}"), &Value::Null)["volume"].clone();
            if volume[field] == expected { Ok(()) } else { Err(volume.to_string()) }
        });
        volume
    };
    until("os-vol-host-attr:host", "ashlar@default#default");
    let name = format!("volume-{}", made["volume"]["id"].as_str().expect("an id"));
    let mut nbd = cluster.open(&name);
    write_marks(&mut nbd, 0);

    let migrate = json!({"os-migrate_volume": {"host": "ashlar@other#other"}});
    project.expect(0, &format!("POST {path}/action"), &migrate);
    until("os-vol-host-attr:host", "ashlar@other#other");
    has_marks(&mut nbd, 0);
    write_marks(&mut nbd, 100);
    until("migration_status", "success");
    has_marks(&mut nbd, 100);
    nbd.disconnect();
    let volumes = cluster.json(&["volume", "list"]);
    assert_eq!(volumes.as_array().expect("a list").len(), 1, "{volumes}");
}

#[test]
fn up_prints_the_dashboards_address_and_a_command_that_shows_the_password() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let (up, text) = (cluster.up_again(&[]), cluster.ok(&["up"]));
    let url = up["dashboard"].as_str().expect("a URL");
    assert!(text.contains(&format!("Dashboard: {url}\n")), "{text}");
    let path = url.strip_prefix(&format!("http://{}", address(&up))).expect("served by the API");
    let (head, _) = ask(&address(&up), &format!("HEAD {path}"), "", "").expect("it answers");
    assert!(head.starts_with("HTTP/1.1 200") && head.contains("text/html"), "{head}");

    let command = text.lines().find(|line| line.contains("Sign in as admin")).and_then(|line| line.split('`').nth(1));
    let shown = run_ok(Command::new("sh").args(["-c", command.expect("a command")]));
    let password = shown.trim().strip_prefix("export OS_PASSWORD=").expect("a password");
    assert!(!text.contains(password), "{text}");
}

fn stop_cleanly(cluster: &Cluster, daemon: &str) {
    signal(cluster.pid(daemon).expect("it runs"), Signal::TERM);
    wait_until("it still runs", TIMEOUT, || cluster.pid(daemon).map_or(Ok(()), |pid| Err(pid.to_string())));
}

#[test]
fn a_missing_password_file_stops_only_the_notifications() {
    let cluster = Cluster::up(&["--osds", "1"]);
    stop_cleanly(&cluster, "api");
    let (config, password) = (cluster.dir().join("api/config.toml"), cluster.dir().join("rabbit-password"));
    let broker = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = broker.local_addr().expect("it is bound");
    let table = format!("[notifications]\nhosts = ['{address}']\nusername = 'u'\npassword_file = {password:?}\n");
    std::fs::write(&config, std::fs::read_to_string(&config).expect("readable") + &table).expect("written");
    cluster.up_again(&[]);
    assert!(is_signed_in(&cluster));
    let problem = first_problem(&cluster, "API_DEGRADED", "api.").to_string();
    assert!(problem.contains("rabbit-password") && problem.contains("notifications are not sent"), "{problem}");
    std::fs::write(&password, "secret").expect("written");
    cluster.wait_healthy();
}

#[test]
fn a_missing_keystone_password_and_a_share_that_vanishes_do_not_stop_the_api() {
    let cluster = Cluster::up(&["--osds", "1"]);
    stop_cleanly(&cluster, "api");
    let [config, password, share] = ["api/config.toml", "keystone-password", "share"].map(|it| cluster.dir().join(it));
    std::fs::create_dir(&share).expect("created");
    let keystone = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/v3", keystone.local_addr().expect("it is bound"));
    let sound = std::fs::read_to_string(&config).expect("readable");
    let kept = sound.lines().filter(|line| !["backup_folder", "openrc"].iter().any(|key| line.starts_with(key)));
    let table = format!("[keystone]\nurl = '{url}'\nusername = 'u'\npassword_file = {password:?}\n");
    let text = format!("backup_folder = {share:?}\n{}\n{table}", Vec::from_iter(kept).join("\n"));
    std::fs::write(&config, text).expect("written");
    cluster.up_again(&[]);
    let problem = first_problem(&cluster, "API_DEGRADED", "api.").to_string();
    assert!(problem.contains("keystone-password") && problem.contains("nobody can sign in"), "{problem}");
    std::fs::write(&password, "secret").expect("written");
    cluster.wait_healthy();

    std::fs::remove_dir_all(&share).expect("removed");
    let problem = first_problem(&cluster, "API_DEGRADED", "api.").to_string();
    assert!(problem.contains("share") && problem.contains("backups and restores fail"), "{problem}");
    std::fs::create_dir(&share).expect("created");
    cluster.wait_healthy();
}

#[test]
fn a_failed_start_after_a_clean_stop_is_an_error_until_the_daemon_runs() {
    let cluster = Cluster::up(&["--osds", "1"]);
    for (daemon, code) in [("api", "API_DOWN"), ("gateway", "GATEWAY_DOWN")] {
        stop_cleanly(&cluster, daemon);
        let config = cluster.dir().join(daemon).join("config.toml");
        let sound = std::fs::read_to_string(&config).expect("readable");
        std::fs::write(&config, format!("a mistake\n{sound}")).expect("written");
        // A busy machine can miss the report's timeout.
        wait_until("the failed start is not reported", TIMEOUT, || {
            cluster.fails(&[daemon, "--config", &config.display().to_string()]);
            let health = cluster.run(&["health"]).stdout;
            health.contains("failed to start").then_some(()).ok_or(health)
        });
        let problem = first_problem(&cluster, code, daemon);
        assert_eq!((&problem["severity"], &problem["command"]), (&json!("error"), &json!("ashlar up")));
        std::fs::write(&config, sound).expect("written");
        advice::follow(&cluster, &problem, "ashlar up");
        cluster.wait_healthy();
    }
}
