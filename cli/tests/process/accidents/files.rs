//! Single files of a cluster directory.

use super::Accident::{Foreign, Missing, ReplacedBy, Truncated, Zeroed};
use super::{SMALL, assert_refused, assert_volume, copy, edit, remove, small_cluster};
use crate::health::{TIMEOUT, first_problem};
use ashlar_test_kit::rest::sign_in;
use ashlar_test_kit::{Cluster, Project, free_address, kill, wait_until};
use serde_json::{Value, json};
use std::fs;

fn stop(cluster: &Cluster, daemon: &str) {
    cluster.pid(daemon).into_iter().for_each(kill);
}

fn stopped_cluster(options: &[&str]) -> Cluster {
    let cluster = Cluster::up(&[&SMALL, options].concat());
    cluster.kill_everything();
    cluster
}

#[test]
fn cluster_file_and_configurations() {
    let (cluster, other) = (small_cluster(&["--plaintext"]), stopped_cluster(&[]));
    let file = cluster.path("cluster.toml");
    copy(&file, cluster.path("before-tls"));
    cluster.ok(&["down"]);
    cluster.up_again(&["--tls"]);
    copy(&file, cluster.path("before-osd"));
    cluster.up_again(&["--osds", "2", "--osd-size", "128MiB"]);
    ReplacedBy("before-osd").during(&cluster, "cluster.toml", || drop(cluster.ok(&["down"])));
    let without_osds = fs::read_to_string(&file).expect("readable").find("[[osd]]").expect("an entry") as u64;
    for (name, accident, expected) in [
        ("cluster.toml", Missing, "cluster.toml: is missing"),
        ("cluster.toml", Truncated(80), "cluster.toml: line"),
        ("cluster.toml", Truncated(without_osds), "does not list osd.1"),
        ("cluster.toml", ReplacedBy("before-osd"), "does not list osd.2"),
        ("cluster.toml", ReplacedBy("before-tls"), "has TLS off"),
        ("cluster.toml", Foreign(&other), "restore the correct file"),
        ("mds.1/config.toml", Foreign(&other), "restore the correct file"),
        ("mds.1/config.toml", Truncated(20), "config.toml: line"),
    ] {
        accident.assert_up_refuses(&cluster, name, expected);
        assert_eq!(cluster.pids(), []);
    }
    for name in ["mds.1/config.toml", "osd.2/config.toml", "gateway/config.toml", "api/config.toml"] {
        remove(cluster.path(name));
    }
    for name in ["osd.1/config.toml", "site.toml"] {
        copy(other.path(name), cluster.path(name));
    }
    cluster.up_again(&[]);
    assert_volume(&cluster, "v", 7);
}

#[test]
fn osd_disks_and_ids() {
    let (cluster, other) = (small_cluster(&[]), stopped_cluster(&[]));
    cluster.up_again(&["--osds", "2", "--osd-size", "128MiB"]);
    stop(&cluster, "osd.1");
    for (accident, expected) in [
        (Missing, "No such file"),
        (Zeroed, "no superblock"),
        (Truncated(0), "no superblock"),
        (Truncated(100 << 20), "osd.1/disk"),
        (ReplacedBy("osd.2/disk"), "belongs to osd.2"),
        (Foreign(&other), "belongs to osd.1 of cluster"),
    ] {
        accident.assert_up_refuses(&cluster, "osd.1/disk", expected);
    }
    // As in a cluster.toml from the time when osd.1 was being created.
    edit(&cluster.path("cluster.toml"), |text| text + "\n[[pending]]\nid = 1\nbytes = 134217728\n");
    assert_refused(&cluster, &["up"], "cannot create osd.1");
    edit(&cluster.path("cluster.toml"), |text| format!("osd_ids_unused = [1]\n{text}"));
    assert_refused(&cluster, &["up", "--osds", "3", "--osd-size", "128MiB"], "cannot create osd.1");

    let (twin, fresh) = (cluster.path("twin"), cluster.path("fresh"));
    copy(cluster.path("osd.1/disk"), &twin);
    assert_refused(&cluster, &["up", "--disk", &twin], "holds osd.1 of this cluster");
    assert_refused(&cluster, &["osd", "create", "--disk", &twin], "holds osd.1");
    copy(cluster.path("osd.2"), cluster.path("osd.3"));
    edit(&cluster.path("osd.3/config.toml"), |text| text.replace("osd = 2", "osd = 3"));
    assert_refused(&cluster, &["osd", "create", "--disk", &fresh, "--size", "128MiB"], "cannot create osd.3");
    assert_volume(&cluster, "v", 7);
}

#[test]
fn certificates() {
    let (cluster, other) = (small_cluster(&["--nbd-tls"]), stopped_cluster(&["--nbd-tls"]));
    stop(&cluster, "gateway");
    for (name, accident) in [
        ("nbd-tls", Missing),
        ("nbd-tls/ca-cert.pem", Missing),
        ("nbd-tls/server-key.pem", Truncated(40)),
        ("nbd-tls/server-key.pem", Foreign(&other)),
    ] {
        accident.assert_up_refuses(&cluster, name, "gateway exited during startup");
    }
    Missing.during(&cluster, "nbd-tls/ca-cert.pem", || {
        assert_refused(&cluster, &["up", "--nbd-tls"], "ca-cert.pem: is missing");
        remove(cluster.path("gateway/config.toml"));
        assert_refused(&cluster, &["up"], "ca-cert.pem");
    });
    cluster.ok(&["down"]);
    for (name, accident, expected) in [
        ("credentials", Missing, "admin.pem"),
        ("credentials", Foreign(&other), "the certificate belongs to cluster"),
        ("credentials/authority.pem", Missing, "authority.pem"),
        ("credentials/authority.pem", Truncated(40), "authority.pem is damaged"),
        ("credentials/authority.pem", Foreign(&other), "not signed by the CA"),
        ("credentials/mds.pem", Truncated(40), "mds.pem is damaged"),
        ("credentials/mds.pem", Foreign(&other), "the certificate belongs to cluster"),
        ("credentials/admin.pem", Foreign(&other), "the certificate belongs to cluster"),
    ] {
        accident.assert_up_refuses(&cluster, name, expected);
    }
    for name in ["admin.pem", "mds.pem", "gateway-gateway.1.pem"] {
        fs::remove_file(cluster.dir().join("credentials").join(name)).expect("the file exists");
    }
    cluster.up_again(&[]);
    assert_volume(&cluster, "v", 7);
}

#[test]
fn host_file() {
    let host = Cluster::nothing();
    let (address, dir) = (free_address(), host.path(""));
    let init = ["init", "--address", &address, "--dir", &dir];
    host.ok(&init);
    // Until a node has started, this looks like an interrupted `init`.
    remove(host.path("host.toml"));
    let id = host.json(&init)["cluster"].as_str().expect("an id").to_owned();
    super::metadata::start_once(&host, "mds.toml", &address);
    let authority = || fs::read(host.path("credentials/authority.pem")).expect("readable");
    let before = authority();
    ["host.toml", "mds"].iter().for_each(|name| remove(host.path(name)));
    assert_refused(&host, &init, &format!("holds credentials of cluster {id}"));
    host.ok(&[&init[..], &["--existing-cluster", &id]].concat());
    assert_eq!(authority(), before);
}

#[test]
fn master_key_and_openrc() {
    let cluster = Cluster::up(&SMALL);
    let project = Project::of(&cluster);
    let secret = json!({ "payload": "7", "payload_content_type": "text/plain" });
    let stored = project.expect(0, "POST /key-manager/v1/secrets", &secret);
    let id = stored["secret_ref"].as_str().and_then(|url| url.rsplit('/').next()).expect("a reference");
    let request = format!("GET /key-manager/v1/secrets/{id}/payload");
    let assert_health_says = |cause: &str| {
        wait_until("health does not name the cause", TIMEOUT, || {
            let problem = first_problem(&cluster, "API_DEGRADED", "api.").to_string();
            problem.contains(cause).then_some(()).ok_or(problem)
        });
    };
    let restart_and_read = |project: &Project| {
        stop(&cluster, "api");
        let up = cluster.run(&["up"]);
        assert!(up.ok, "{up:?}");
        (up.stderr, project.ask(0, &request, &Value::Null).expect("an answer").0)
    };
    Missing.during(&cluster, "master-key", || {
        remove(cluster.path("api/config.toml"));
        let (said, code) = restart_and_read(&project);
        assert!(said.contains("master-key is missing") && code >= 400, "{code} {said}");
        assert!(!cluster.dir().join("master-key").exists());
    });
    Truncated(0).during(&cluster, "master-key", || {
        fs::write(cluster.path("master-key"), "ab".repeat(32)).expect("writable");
        assert!(restart_and_read(&project).1 >= 400);
        assert!(project.ask(0, "POST /key-manager/v1/secrets", &secret).expect("an answer").0 >= 400);
        assert_health_says("does not hold the master key");
    });
    Truncated(40).during(&cluster, "master-key", || {
        assert!(restart_and_read(&project).1 >= 400);
        assert!(project.ask(0, "POST /key-manager/v1/secrets", &secret).expect("an answer").0 >= 400);
        assert_health_says("is not a valid master key");
    });
    wait_until("the key is not used without a restart", TIMEOUT, || {
        let code = project.ask(0, &request, &Value::Null).expect("an answer").0;
        (code == 200).then_some(()).ok_or(code.to_string())
    });

    let is_signed_in = || sign_in(&cluster).expect("an answer").0.starts_with("HTTP/1.1 201");
    for accident in [Missing, Truncated(10)] {
        accident.during(&cluster, "openrc", || assert_eq!(restart_and_read(&project).1, 200));
        assert!(is_signed_in(), "the password is unchanged");
    }
    remove(cluster.path("openrc"));
    cluster.ok(&["identity", "restore-admin"]);
    assert!(is_signed_in());
}

#[test]
fn pid_files() {
    let cluster = small_cluster(&[]);
    // The copies let the test find the daemons, and nothing holds them.
    copy(cluster.path("run"), cluster.path("stale"));
    remove(cluster.path("run"));
    let (up, down) = (cluster.run(&["up"]), cluster.run(&["down"]));
    copy(cluster.path("stale"), cluster.path("run"));
    assert!(!up.ok && up.stderr.contains("its pid file was deleted") && down.ok, "{up:?} {down:?}");
    assert_eq!(cluster.pids(), []);
    cluster.up_again(&[]);
    assert_volume(&cluster, "v", 7);
}
