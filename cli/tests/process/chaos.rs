//! `ashlar chaos run` passes a correct cluster, finds the faults that are planted around one, and keeps to its own volumes.

mod proxy;

use crate::crash::power_loss_disk;
use ashlar_test_kit::process::Process;
use ashlar_test_kit::{Cluster, Daemons, kill, signal, usual_osds, wait_for_text, wait_until};
use proxy::Plant;
use serde_json::Value;
use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(180);

/// A run in the background, which is killed when this is dropped.
struct Checker<'a> {
    cluster: &'a Cluster,
    child: Process,
}

impl<'a> Checker<'a> {
    fn start(cluster: &'a Cluster, options: &str) -> Checker<'a> {
        let line = format!("chaos run --json --size 8MiB {options}");
        let mut command = cluster.command(&Vec::from_iter(line.split(' ')));
        let file = |name: &str| File::create(cluster.dir().join(name)).expect("ours");
        command.current_dir(cluster.dir()).env("TMPDIR", cluster.dir()).stdin(Stdio::null());
        let child = command.stdout(file("check.json")).stderr(file("check.log")).spawn().expect("it is built");
        Checker { cluster, child: Process(child) }
    }

    fn wait_for_line(&self, text: &str) {
        wait_for_text(self.cluster.path("check.log"), text, TIMEOUT);
    }

    /// Returns the report, or the error of a run that was refused.
    fn finish(mut self) -> Result<Value, String> {
        let status = self.child.wait().expect("our own child");
        let report: Value =
            serde_json::from_str(&self.cluster.read("check.json")).map_err(|_| self.cluster.read("check.log"))?;
        assert_eq!(status.success(), report["verdict"] == "passed", "{report}");
        let page = self.cluster.read(report["report"].as_str().expect("a path"));
        assert!(page.contains(&report["verdict"].as_str().expect("a word").to_uppercase()) && page.contains("<svg"));
        Ok(report)
    }
}

fn check(cluster: &Cluster, options: &str) -> Result<Value, String> {
    Checker::start(cluster, options).finish()
}

fn volumes(cluster: &Cluster) -> Vec<String> {
    let list = cluster.json(&["volume", "list"]);
    list.as_array().expect("a list").iter().map(|it| it["name"].as_str().expect("a name").to_owned()).collect()
}

fn wait_for_no_volumes(cluster: &Cluster) {
    wait_until("volumes are left", TIMEOUT, || match volumes(cluster) {
        left if left.is_empty() => Ok(()),
        left => Err(left.join(" ")),
    });
}

fn start_agent(cluster: &Cluster, daemons: &mut Daemons) {
    daemons.start("agent", cluster.command(&["agent"]).stderr(Stdio::null()));
}

/// Returns the plan, once the agent offers these faults.
fn plan(cluster: &Cluster, faults: &str, seed: &str) -> String {
    let arguments = ["chaos", "run", "--dry-run", "--faults", faults, "--seed", seed];
    cluster.wait_until_ok("the agent offers no faults", TIMEOUT, &arguments)
}

#[test]
fn a_correct_cluster_passes_under_faults_and_keeps_nothing_of_the_run() {
    let cluster = Cluster::up(&["--gateways", "2"]);
    cluster.ok(&["pool", "create", "second", "--replicas", "2"]);
    let mut daemons = Daemons::default();
    daemons.start("up", cluster.command(&["up", "--foreground"]).stderr(Stdio::null()));
    cluster.wait_for("nothing restarts daemons", TIMEOUT, &["chaos", "allow", "--for", "1h"], |allowed| {
        allowed["impossible"]["kill"].is_null()
    });
    start_agent(&cluster, &mut daemons);
    let faults = "kill,freeze,starve";
    let planned = plan(&cluster, faults, "1");
    assert!(planned == plan(&cluster, faults, "1") && planned != plan(&cluster, faults, "2"));

    let options =
        format!("--duration 1s --rate 300 --seed 1 --faults {faults} --pool default,second --history history");
    let report = check(&cluster, &options).expect("a report");
    assert_eq!(report["verdict"], "passed", "{report}\n{}", cluster.logs());
    let injected = report["faults"].as_array().expect("a list");
    assert!(
        injected.iter().map(|it| it["what"].as_str().expect("text")).eq(planned.lines().skip(1).take(3)),
        "{report}"
    );
    assert!(injected.iter().all(|it| it["pauses"][0].as_f64() > Some(0.0) && it["pauses"][1].as_f64() > Some(0.0)));
    for operation in ["snapshots", "clones", "moves", "backups", "restores", "reverts", "deep scrubs"] {
        assert!(report["counts"][operation].as_u64() > Some(0), "{operation}: {report}");
    }
    let history = cluster.read("history");
    let reads = history.lines().filter(|line| serde_json::from_str::<Value>(line).expect("JSON")["kind"] == "read");
    assert_eq!(report["reads"], reads.count());
    wait_for_no_volumes(&cluster);
}

#[test]
fn a_run_goes_on_after_an_attach_that_took_effect_and_then_failed() {
    let cluster = Cluster::up(&["--osds", "1", "--gateways", "2"]);
    let gateways = cluster.json(&["gateway", "list"]);
    // The run finds a gateway at the address, while its `volume attach` waits for the one that is down.
    kill(cluster.pid("gateway").expect("it runs"));
    let address = gateways[1]["nbd_address"].as_str().expect("an address");
    let checker = Checker::start(&cluster, &format!("--outside-faults --gateway gateway.1={address}"));
    let wait_for = |what: &str, holds: &dyn Fn() -> bool| {
        wait_until(what, TIMEOUT, || holds().then_some(()).ok_or_else(|| checker.cluster.read("check.log")));
    };
    wait_for("nothing is attached", &|| cluster.json(&["volume", "list"])[0]["attachments"][0].is_object());
    let parent = format!("PPid:\t{}\n", checker.child.id());
    let is_command =
        |pid: &i32| std::fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|it| it.contains(&parent));
    let processes = std::fs::read_dir("/proc").expect("it is mounted").flatten();
    processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_command).for_each(kill);
    wait_for("the run is stuck at its first volume", &|| volumes(&cluster).len() > 1);
}

#[test]
fn a_lost_write_and_a_stale_read_are_found() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let gateways = cluster.json(&["gateway", "list"]);
    for plant in [Plant::LostWrite, Plant::StaleRead] {
        let address = proxy::start(gateways[0]["nbd_address"].as_str().expect("an address"), plant);
        let report = check(&cluster, &format!("--duration 2m --gateway gateway.1={address}")).expect("a report");
        assert_eq!(report["verdict"], "failed", "{plant:?}: {report}");
        let finding = report["finding"].to_string();
        assert!(finding.contains("lasting") && finding.contains("is not linearizable"), "{plant:?}: {finding}");
        assert!(finding.contains("through gateway.1: a read returned"), "{plant:?}: {finding}");

        let (id, refusal) =
            (report["run"].as_str().expect("an id"), check(&cluster, "--duration 1s").expect_err("refused"));
        assert!(refusal.contains(&format!("ashlar chaos clean {id}")), "{refusal}");
        cluster.ok(&["chaos", "clean", id]);
        wait_for_no_volumes(&cluster);
    }
}

#[test]
fn a_run_needs_an_unused_cluster_and_the_permission_of_a_host_and_touches_no_other_volume() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let refused = |options: &str, reason: &str| {
        let error = check(&cluster, options).expect_err("refused");
        assert!(error.contains(reason), "{options}: {error}");
    };
    let mut daemons = Daemons::default();
    start_agent(&cluster, &mut daemons);
    refused("--faults freeze", "run `ashlar chaos allow`");
    cluster.ok(&["chaos", "allow", "--for", "1h", "--faults", "freeze,kill,cut"]);
    plan(&cluster, "freeze", "1");
    // The first is not allowed, and the others could not be undone here.
    for kind in ["starve", "kill", "cut"] {
        refused(&format!("--faults freeze,{kind}"), &format!("no host offers a target for the fault {kind}"));
    }
    refused("--faults freeze --duration 2h", "allows faults for only");
    refused("--faults freeze --spare osd.9", "--spare osd.9 names no host");
    cluster.ok(&["chaos", "allow", "--for", "0"]);
    refused("--faults freeze", "no host offers");
    refused("--pool nowhere", "there is no pool");
    refused("--gateway nowhere", "there is no gateway");
    refused("--report cluster.toml", "exists");
    refused("--power-cut journal", "this machine has OSDs");
    refused("--power-cut cluster.toml --same-machine", "is not the journal of a power cut");

    cluster.volume("chaos-db", "4MiB");
    refused("--duration 1s", "volume chaos-db is attached");
    let (checker, before) =
        (Checker::start(&cluster, "--force --rate 300"), cluster.json(&["volume", "show", "chaos-db"]));
    wait_until("the run has no snapshot", TIMEOUT, || {
        let snapshots = cluster.ok(&["snapshot", "list"]);
        if snapshots.contains("first") || snapshots.contains("second") { Ok(()) } else { Err(snapshots) }
    });
    signal(checker.child.id().cast_signed(), rustix::process::Signal::INT);
    assert_eq!(checker.finish().expect("a report")["verdict"], "incomplete");
    wait_until("volumes are left", TIMEOUT, || match volumes(&cluster) {
        left if left == ["chaos-db"] => Ok(()),
        left => Err(left.join(" ")),
    });
    assert_eq!(cluster.json(&["volume", "show", "chaos-db"])["attachments"], before["attachments"]);
}

#[test]
fn a_freeze_ends_although_the_checker_and_the_agent_are_killed() {
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["chaos", "allow", "--for", "1h"]);
    let mut daemons = Daemons::default();
    start_agent(&cluster, &mut daemons);
    plan(&cluster, "freeze", "1");
    let checker = Checker::start(&cluster, "--faults freeze --rate 100");
    let wait_for = |what: &str, is_any_frozen: bool| {
        let state = |pid: i32| std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
        let pids = cluster.pids();
        let holds = || pids.iter().any(|(_, pid)| state(*pid).contains("State:\tT")) == is_any_frozen;
        wait_until(what, TIMEOUT, || holds().then_some(()).ok_or_else(String::new));
    };
    wait_for("nothing is frozen", true);
    daemons.kill("agent");
    drop(checker);
    wait_for("a daemon stays frozen", false);
}

/// The OSDs' disks are on a file system that loses what was not flushed. Returns the report and the OSDs' logs.
fn cut_power(test: &str, honours_flushes: bool) -> Option<(Value, String)> {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let disks = folder.path().join("disks");
    let mounted = power_loss_disk(test, &disks)?;
    let cluster = Cluster::with_ports();
    let paths = Vec::from_iter((1..=usual_osds()).map(|n| format!("{}/disk-{n}", disks.display())));
    for path in &paths {
        File::create(path).and_then(|file| file.set_len(1 << 30).and_then(|()| file.sync_all())).expect("sparse");
    }
    cluster.up_again(&Vec::from_iter(paths.iter().flat_map(|path| ["--disk", path])));
    let checker = Checker::start(&cluster, "--power-cut journal --same-machine --duration 3m");
    checker.wait_for_line("PULL THE PLUG");
    if !honours_flushes {
        mounted.fs().honour_sync(false);
        let journal = || std::fs::read(cluster.dir().join("journal")).expect("it was created");
        let before = journal();
        wait_until("no write was acknowledged", TIMEOUT, || {
            let changed = journal().chunks(8).zip(before.chunks(8)).filter(|(now, old)| now != old).count();
            if changed >= 100 { Ok(()) } else { Err(format!("{changed} entries")) }
        });
    }
    mounted.power_loss(1);
    cluster.kill_everything();
    mounted.power_on();
    mounted.fs().honour_sync(true);
    checker.wait_for_line("RESTORE THE POWER");
    let log = |osd| cluster.read(&format!("logs/osd.{osd}.log"));
    let logs = || String::from_iter((1..=usual_osds()).map(log));
    if honours_flushes {
        cluster.up_again(&[]);
        return Some((checker.finish().expect("a report"), logs()));
    }
    // The journal outlasts the checker.
    drop(checker);
    cluster.up_again(&[]);
    Some((check(&cluster, "--power-cut journal --timeout 60s").expect("a report"), logs()))
}

#[test]
fn a_power_cut_passes_disks_that_flush() {
    let Some((report, _)) = cut_power("a_power_cut_passes_disks_that_flush", true) else { return };
    assert!(report["verdict"] == "passed" && report["blocks_checked"] == 2048, "{report}");
}

#[test]
fn a_power_cut_finds_disks_that_drop_flushes() {
    let Some((report, logs)) = cut_power("a_power_cut_finds_disks_that_drop_flushes", false) else { return };
    assert_eq!(report["verdict"], "failed", "{report}");
    // The sectors that survive decide whether a disk is refused, a block is old or unreadable, or a PG cannot recover.
    let finding = report["finding"]["what"].to_string();
    let is_lost = finding.contains("have lost acknowledged writes") || finding.contains("Input/output error");
    let is_stuck = finding.contains("no reply") && logs.contains("cannot be read; no member can join");
    assert!(is_lost || is_stuck, "{report}\n{logs}");
    assert!(report["notes"].to_string().contains("confirms flushes"), "{report}");
}
