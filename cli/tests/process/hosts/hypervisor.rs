//! The role `hypervisor`, through a host's life. The suite in tests/proxmox runs guests under it.

use super::{Host, PATIENCE};
use ashlar_test_kit::{Cluster, Nbd, Project, free_address, says};
use serde_json::{Value, json};

fn ok(cli: &Cluster, line: &str) -> String {
    cli.ok_line(line).trim().to_owned()
}

fn names(cli: &Cluster, line: &str) -> Value {
    cli.json_line(line).as_array().expect("a list").iter().map(|one| one["name"].clone()).collect()
}

fn join(token: &str) -> Host {
    let host = Host::new();
    host.cli.ok(&["join", token, "--dir", host.dir()]);
    host
}

#[test]
fn a_hypervisor_reaches_only_its_pool_for_as_long_as_it_is_a_host() {
    let admin = &Cluster::up(&["--osds", "1"]);
    let project = Project::of(admin);
    let created = project.expect(0, "POST /v3/volumes", &json!({"volume": {"size": 1}}));
    ok(admin, &format!("volume rename volume-{} default.tenant", created["volume"]["id"].as_str().expect("an id")));
    ok(admin, "pool create other --replicas 1");
    ok(admin, "volume create default.foreign --pool other --size 1MiB");
    ok(admin, "snapshot create default.foreign@secret");
    ok(admin, "data-path tls on");

    admin.refuses_line("host add hv --roles hypervisor", "--pool");
    admin.refuses_line("host add hv --roles hypervisor --pool missing", "there is no pool");
    admin.refuses_line("host add hv --roles hypervisor,api --pool default", "no other role");
    let mut host = join(&ok(admin, "host add hv --roles hypervisor --pool default"));
    admin.refuses_line("host add hv --jobs", "no jobs");
    admin.refuses_line("host add hv --roles api", "has joined as hypervisor of default");
    admin.refuses_line("host add hv --roles hypervisor --pool other", "host revoke");
    let address = free_address();
    host.edit("gateway", "127.0.0.1:10809", &address);
    host.start("gateway");
    host.wait_for(1, "gateway", "up");
    host.wait_for_log("gateway", "serving");

    ok(admin, "volume create default.disk --pool default --size 1MiB --encrypt");
    ok(&host.cli, "volume attach default.disk --shared");
    let mut nbd = Nbd::open(&address, "default.disk");
    assert_eq!(nbd.write(0, &[7; 4096]).expect("a reply"), Ok(()));
    ok(admin, "pool set default --local on");
    assert!(ok(&host.cli, "volume show default.disk").contains("\nlocal  "));
    check_confinement(&host.cli);
    assert_eq!(names(&host.cli, "gateway list"), json!(["hv"]));
    assert_eq!(names(admin, "volume list --pool other"), json!(["default.foreign"]));
    admin.refuses_line("volume list --pool missing", "there is no pool");
    admin.refuses_line("volume attach default.foreign --gateway hv", "that hypervisor serves only");
    admin.refuses_line("volume attach default.tenant --gateway hv", "that hypervisor serves only");
    admin.refuses_line("volume attach default.foreign --host hv", "gateway on host");
    admin.refuses_line("volume migrate default.disk --pool other", "would lose it");
    admin.refuses_line("pool rename default new", "hypervisor hv");

    ok(admin, "ca replace");
    ok(&host.cli, "host refresh");
    let mut unbounded = Nbd::open(&address, "unbounded:default.disk");
    assert_eq!(unbounded.size, 1 << 54);
    assert!(unbounded.write(1 << 20, &[8; 4096]).expect("a reply").is_err());
    ok(&host.cli, "volume extend default.disk --size 2MiB");
    assert_eq!(unbounded.write(1 << 20, &[8; 4096]).expect("a reply"), Ok(()));
    let disconnect = format!("gateway disconnect default.disk --config {}/gateway.toml", host.dir());
    says(&ok(&host.cli, &format!("{disconnect} --dry-run")), "2 open");
    assert_eq!(nbd.read(0, 4096).expect("a reply"), Ok(vec![7; 4096]));
    says(&ok(&host.cli, &disconnect), "2 closed");
    assert!(nbd.read(0, 4096).is_err());
    assert_eq!(Nbd::open(&address, "default.disk").size, 2 << 20);

    host.daemons.kill("gateway");
    let token = admin.wait_until_ok("the gateway still counts as running", PATIENCE, &["host", "replace", "hv"]);
    host.cli.refuses_line("volume list", "revoked");
    let successor = join(token.trim());
    ok(&successor.cli, "volume detach default.disk --gateway hv");
    successor.cli.ok(&["join", &ok(admin, "host rename hv hv2"), "--rename", "--dir", successor.dir()]);
    check_confinement(&successor.cli);

    ok(admin, "pool create brief --replicas 1");
    let orphan = join(&ok(admin, "host add hv3 --roles hypervisor --pool brief"));
    ok(admin, "pool delete brief");
    ok(admin, "pool create brief --replicas 1");
    ok(admin, "volume create brief.a --pool brief --size 1MiB");
    orphan.cli.refuses_line("volume create brief.b --pool brief --size 1MiB", "has been deleted");
    assert_eq!(names(&orphan.cli, "volume list"), json!([]));

    ok(admin, "volume create default.second --pool default --size 1MiB");
    ok(admin, "snapshot create default.disk@kept");
    ok(admin, "snapshot create default.second@free");
    ok(admin, "snapshot lock default.disk@kept --for 1h");
    for line in ["snapshot list", "snapshot list default.disk", "volume show default.disk"] {
        says(&ok(&successor.cli, line), "(governance)");
    }
    successor.cli.refuses_line("snapshot delete default.disk@kept", "is locked");
    successor.cli.refuses_line("snapshot unlock default.disk@kept", "is not allowed to");
    successor.cli.refuses_line("snapshot lock default.second@free --for 1h", "is not allowed to");
}

#[test]
fn a_hypervisor_gains_pools_at_once_and_loses_them_only_with_its_certificate() {
    let admin = &Cluster::up(&["--osds", "1"]);
    for pool in ["a", "b", "c"] {
        ok(admin, &format!("pool create {pool} --replicas 1"));
        ok(admin, &format!("volume create {pool}.v --pool {pool} --size 1MiB"));
    }
    let host = join(&ok(admin, "host add hv --roles hypervisor --pool b"));
    assert_eq!(names(&host.cli, "volume list"), json!(["b.v"]));
    ok(admin, "host add hv --roles hypervisor --pool b,a");
    assert_eq!(names(&host.cli, "volume list"), json!(["a.v", "b.v"]));
    says(&ok(admin, "host list"), "hypervisor of a,b");
    admin.refuses_line("host add hv --roles hypervisor --pool a,c", "host revoke");
    host.cli.refuses_line("volume create c.new --pool c --size 1MiB", "hypervisor of pools a,b");

    let successor = join(&ok(admin, "host replace hv"));
    successor.cli.ok(&["join", &ok(admin, "host rename hv hv2"), "--rename", "--dir", successor.dir()]);
    assert_eq!(names(&successor.cli, "volume list"), json!(["a.v", "b.v"]));

    ok(admin, "host revoke hv2");
    let narrowed = join(&ok(admin, "host add hv2 --roles hypervisor --pool a"));
    assert_eq!(names(&narrowed.cli, "volume list"), json!(["a.v"]));
}

fn check_confinement(cli: &Cluster) {
    assert_eq!(names(cli, "volume list"), json!(["default.disk"]));
    assert_eq!(names(cli, "snapshot list"), json!([]));
    assert_eq!(ok(cli, "--json volume show default.foreign --if-exists"), "");
    for line in [
        "volume show default.foreign",
        "volume delete default.tenant",
        "volume clone default.foreign@secret default.copy --pool default",
    ] {
        cli.refuses_line(line, "does not exist");
    }
    for line in [
        "volume create default.new --pool other --size 1MiB",
        "volume create other.new --pool default --size 1MiB",
        "volume rename default.disk other.disk",
        "volume clone default.disk@s default.copy --pool other",
        "volume delete default.disk --now",
        "pool delete other",
        "bin list",
        "host list",
    ] {
        cli.refuses_line(line, "is not allowed to");
    }
}
