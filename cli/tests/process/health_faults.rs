//! Injects real faults, and checks that `ashlar health` names the true cause first, and that its advice helps.

mod repairs;

use crate::health::{TIMEOUT, first_problem};
use crate::metrics::address_of;
use crate::scrub::{disk_of, flip, place_of, written};
use crate::setup;
use crate::support::advice::{self, Canary};
use ashlar_test_kit::hosts::{self, Daemon, Guest, Host, Load, Network};
use ashlar_test_kit::{
    Cluster, Daemons, MIB, Nbd, binary, eventually, free_port, freeze, kill, missing, run_ok, signal, skipped,
    wait_until,
};
use ashlar_types::OsdId;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::monitoring::{DaemonId, DaemonKind, MonitorStatus};
use ashlar_wire_control::ControlClient;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::process::Command;
use std::time::Instant;

fn healthy(options: &[&str]) -> Cluster {
    let cluster = Cluster::up(options);
    cluster.wait_healthy();
    cluster
}

fn pid(cluster: &Cluster, daemon: &str) -> i32 {
    cluster.pid(daemon).expect("the daemon runs")
}

#[track_caller]
fn assert_says(value: &Value, words: &str) {
    assert!(value.to_string().contains(words), "{words:?} is not in {value}");
}

/// Runs a command, and so the daemons that it starts, with a wall clock that is off by `offset`.
fn with_clock(cluster: &Cluster, offset: &str, arguments: &[&str]) {
    // The `faketime` wrapper itself would wait for the daemons to end.
    let library = run_ok(Command::new("faketime").args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]));
    let variables = [("LD_PRELOAD", library.trim()), ("FAKETIME", offset), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    run_ok(cluster.command(arguments).envs(variables));
}

#[test]
fn a_killed_a_stopped_and_a_suspended_osd_are_told_apart() {
    let cluster = healthy(&[]);
    let canary = Canary::create(&cluster);
    kill(pid(&cluster, "osd.1"));
    let problem = first_problem(&cluster, "OSD_DOWN", "osd.1");
    assert_eq!((&problem["severity"], &problem["command"]), (&json!("warning"), &json!("ashlar osd start 1")));
    assert_eq!(problem["symptoms"][0]["code"], "PG_DEGRADED");
    assert_eq!(problem["pools"][0]["failures_to_spare"], 1);
    assert_eq!(problem["pools"][0]["volume_names"], json!(["canary"]));
    canary.repair(&problem, "osd start");
    cluster.wait_healthy();

    freeze(pid(&cluster, "osd.2"));
    let problem = first_problem(&cluster, "OSD_HUNG", "osd.2");
    assert!(!problem.to_string().contains("osd start"), "{problem}");
    signal(pid(&cluster, "osd.2"), Signal::CONT);
    canary.assert_repaired(&problem);
    cluster.wait_healthy();

    let osd = pid(&cluster, "osd.3");
    signal(osd, Signal::TERM);
    let problem = first_problem(&cluster, "OSD_STOPPED", "osd.3");
    // It reports its stop before it has ended.
    kill(osd);
    canary.repair(&problem, "osd start");
}

#[test]
fn a_daemon_that_keeps_crashing_is_named_and_clean_restarts_do_not_count() {
    let cluster = healthy(&["--osds", "1"]);
    // The leader counts the crash of a process only if it has heard that process.
    let wait_for_reports = || {
        let began = Instant::now();
        wait_for_monitor(&cluster, "a daemon has not reported", |status| {
            let age_max = began.elapsed().as_millis() as u64 / 2;
            status.daemons.iter().filter(|daemon| daemon.silent_ms.is_some_and(|age| age < age_max)).count()
                == DaemonKind::ALL.len()
        });
    };
    wait_for_reports();
    cluster.ok(&["gateway", "restart"]);
    let osd = pid(&cluster, "osd.1");
    signal(osd, Signal::TERM);
    wait_until("the OSD still runs", TIMEOUT, || cluster.pid("osd.1").map_or(Ok(()), |pid| Err(pid.to_string())));
    kill(osd);
    cluster.ok(&["osd", "start", "1"]);
    wait_for_reports();

    let id = DaemonId::from(OsdId(1));
    for crashes in 1..=4 {
        cluster.ok(&["osd", "kill", "1"]);
        cluster.ok(&["osd", "start", "1"]);
        wait_for_monitor(&cluster, "the crashes are miscounted", |status| {
            status.crashes.len() == 1 && status.crashes.get(&id).is_some_and(|times| times.len() == crashes)
        });
    }
    assert_says(&first_problem(&cluster, "DAEMON_CRASHING", "osd.1"), "4 times");
    crate::metrics::wait_for(&address_of(&cluster, "mds"), r#"daemon_recent_crashes{daemon="osd.1"}"#, |n| n == 4.0);
}

#[test]
fn a_metadata_node_tells_its_crash_from_a_clean_stop() {
    let cluster = healthy(&["--osds", "1"]);
    let wait_for_crashes = |expected: usize| {
        wait_for_monitor(&cluster, "the crashes are miscounted", |status| {
            let is_heard = status.daemons.iter().any(|it| it.id.kind == DaemonKind::Mds && it.silent_ms.is_some());
            is_heard && status.crashes.values().map(Vec::len).sum::<usize>() == expected
        })
    };
    // A clean stop of the gateway stores what the leader has heard, so the next leader knows this process.
    wait_for_crashes(0);
    cluster.ok(&["down"]);
    cluster.up_again(&[]);
    wait_for_crashes(0);
    kill(pid(&cluster, "mds.1"));
    cluster.up_again(&[]);
    wait_for_crashes(1);
}

#[test]
fn a_gateway_that_runs_with_a_wrong_clock_is_not_called_dead() {
    if missing("a_gateway_that_runs_with_a_wrong_clock", &["faketime"]) {
        return;
    }
    let cluster = healthy(&["--osds", "1"]);
    wait_for_monitor(&cluster, "the gateway has not reported", |status| {
        status.daemons.iter().any(|daemon| daemon.id.kind == DaemonKind::Gateway)
    });
    kill(pid(&cluster, "gateway"));
    assert_says(&first_problem(&cluster, "GATEWAY_DOWN", "gateway.")["what"], "nothing listens");
    let library = run_ok(Command::new("faketime").args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]));
    let mut command = cluster.command(&["gateway", "--config"]);
    command.arg(cluster.dir().join("gateway/config.toml")).arg("--pid-file").arg(cluster.dir().join("run/gateway.pid"));
    command.envs([("LD_PRELOAD", library.trim()), ("FAKETIME", "-30d"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")]);
    let mut daemons = Daemons::default();
    daemons.start("gateway", &mut command);
    let problem = first_problem(&cluster, "GATEWAY_CUT_OFF", "gateway.");
    assert_says(&problem["what_to_do"], "its clock");
    daemons.kill("gateway");
    cluster.up_again(&[]);
    advice::wait_until_gone(&cluster, &problem);
    cluster.wait_healthy();
}

#[test]
fn a_wrong_clock_and_a_foreign_ca_on_another_host_are_named() {
    if missing("a_wrong_clock_and_a_foreign_ca", &["faketime"]) {
        return;
    }
    let [first, second, foreign] = [(); 3].map(|()| setup::Host::new());
    let init = |host: &setup::Host, options: &str| host.ok(&format!("init {} {options}", host.site()));
    second.ok(&second.join(&setup::tokens(&init(&first, "--name h1 --hosts h2 --start"))[0]));
    second.ok("osd create --disk a --size 256MiB --start");
    first.ok("pool create default --replicas 1");
    first.ok("volume create v --size 16MiB");
    first.ok("volume attach v --gateway h2");
    second.power_off();
    let library = run_ok(Command::new("faketime").args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]));
    let start = |offset: &str, lines: &[&str]| {
        let clock = [("LD_PRELOAD", library.trim()), ("FAKETIME", offset), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
        let mut daemons = Daemons::default();
        lines.iter().for_each(|line| daemons.start(line, second.command(line).envs(clock)));
        daemons
    };
    let [osd, gateway] = ["osd --config osd-1.toml", "gateway --config gateway.toml"];
    for (offset, words) in [("+2401h", "100 days ahead of"), ("-721h", "30 days behind")] {
        let _daemons = start(offset, &[osd, gateway]);
        for subject in ["host h2", "osd.1", "gateway h2"] {
            wait_for_line(&first.cli, &[&format!("{subject} is locked out: the clock of host h2 is {words}")]);
        }
    }
    init(&foreign, "--name h2");
    std::fs::copy(foreign.path("credentials/gateway.pem"), second.path("credentials/gateway.pem")).expect("copied");
    let _daemons = start("+0", &[osd, gateway]);
    wait_for_line(&first.cli, &["gateway h2 is locked out: the credentials on host h2 are from another CA"]);
    first_problem(&first.cli, "GATEWAY_CUT_OFF", "gateway.h2");
}

#[test]
fn an_erasure_coded_pool_without_redundancy_is_an_error() {
    let cluster = healthy(&["--ec", "2+1"]);
    let canary = Canary::create(&cluster);
    kill(pid(&cluster, "osd.2"));
    let problem = first_problem(&cluster, "OSD_DOWN", "osd.2");
    assert_eq!((&problem["severity"], &problem["pools"][0]["failures_to_spare"]), (&json!("error"), &json!(0)));
    assert!(cluster.run(&["health"]).stdout.contains("no redundancy is left"));
    canary.repair(&problem, "osd start");
    cluster.wait_healthy();
}

#[test]
fn a_suspended_gateway_a_killed_gateway_and_a_killed_api_instance_are_named() {
    let cluster = healthy(&["--osds", "1"]);
    let canary = Canary::create(&cluster);
    cluster.volume("db", "1GiB");
    freeze(pid(&cluster, "gateway"));
    first_problem(&cluster, "GATEWAY_HUNG", "gateway.gateway.1");
    kill(pid(&cluster, "gateway"));
    // Health does not wait long for a new leader's list of gateways.
    wait_until("the attached volume is not counted", TIMEOUT, || {
        let problem = first_problem(&cluster, "GATEWAY_DOWN", "gateway.gateway.1").to_string();
        problem.contains("1 attached volume").then_some(()).ok_or(problem)
    });
    canary.repair(&first_problem(&cluster, "GATEWAY_DOWN", "gateway.gateway.1"), "ashlar up");
    cluster.wait_healthy();

    kill(pid(&cluster, "api"));
    let problem = first_problem(&cluster, "API_DOWN", "api.");
    cluster.wait_until_ok("the instance cannot be forgotten", TIMEOUT, &advice::printed(&problem, "health forget"));
    cluster.wait_healthy();
}

#[test]
fn a_stuck_request_is_named_with_its_volume_and_gateway() {
    let cluster = healthy(&["--osds", "1"]);
    let mut nbd = cluster.volume("db", "1GiB").connect();
    assert!(nbd.write(0, &[1; 4096]).expect("connected").is_ok());
    freeze(pid(&cluster, "osd.1"));
    let writer = std::thread::spawn(move || nbd.write(0, &[2; 4096]).expect("connected").is_ok());
    wait_for_line(&cluster, &["volume db on gateway gateway.1 are stuck", "osd.1"]);
    let problem = advice::problem(&cluster, "REQUESTS_STUCK", "db");
    signal(pid(&cluster, "osd.1"), Signal::CONT);
    assert!(writer.join().expect("no panic"));
    advice::wait_until_gone(&cluster, &problem);
    cluster.wait_healthy();
}

fn wait_for_line(cluster: &Cluster, words: &[&str]) {
    cluster.wait_for_line(TIMEOUT, &["health"], words);
}

#[test]
fn a_hung_metadata_service_is_named() {
    let cluster = healthy(&["--osds", "1"]);
    let canary = Canary::create(&cluster);
    freeze(pid(&cluster, "mds.1"));
    let problem = first_problem(&cluster, "MDS_NO_LEADER", "");
    assert_says(&problem["symptoms"][0], "is hung");
    signal(pid(&cluster, "mds.1"), Signal::CONT);
    canary.assert_repaired(&problem);
    cluster.wait_healthy();
}

#[test]
fn a_rotten_disk_is_named_although_it_was_repaired_and_everything_restarted() {
    let cluster = healthy(&[]);
    written(&cluster);
    let canary = Canary::create(&cluster);
    // Each in turn, since a primary and a replica are repaired in different ways.
    for osd in 1..=3 {
        let (name, disk) = (format!("osd.{osd}"), disk_of(&cluster, osd));
        cluster.ok(&["osd", "kill", &name]);
        flip(&disk, place_of(&cluster, &disk));
        cluster.ok(&["osd", "start", &name]);
        cluster.wait_in_sync(TIMEOUT);
        cluster.ok(&["scrub", "--deep", "--wait"]);
        first_problem(&cluster, "DISK_MEDIA_ERRORS", &name);
        cluster.ok(&["down"]);
        cluster.up_again(&[]);
        let problem = first_problem(&cluster, "DISK_MEDIA_ERRORS", &name);
        assert_says(&problem, "media errors: 1 repaired block");
        canary.repair(&problem, "health clear");
        cluster.wait_healthy();
    }
}

#[test]
fn a_pool_that_refuses_writes_is_full() {
    let cluster = healthy(&["--osd-size", "256MiB"]);
    let mut nbd = cluster.volume("db", "1GiB").connect();
    let data = vec![1; MIB as usize];
    let available = eventually("df has no figure", || {
        let usage = cluster.json(&["df"]);
        usage["pools"][0]["available"].as_u64().ok_or_else(|| usage.to_string())
    });
    let written = (0..1024).find(|mib| nbd.write(mib * MIB, &data).expect("connected").is_err()).expect("it fills up");
    assert!(available.abs_diff(written * MIB) <= available / 4, "df said {available} bytes; {written} MiB fit");
    assert_eq!(first_problem(&cluster, "POOL_FULL", "default")["severity"], "error");
    nbd.disconnect();
    cluster.ok(&["volume", "detach", "db"]);
    cluster.ok(&["volume", "delete", "db"]);
    cluster.wait_healthy();
}

fn wait_for_capacity_samples(cluster: &Cluster, count: u64) {
    wait_for_monitor(cluster, "a capacity sample is missing", |status| status.samples.len() as u64 == count);
}

fn wait_for_monitor(cluster: &Cluster, what: &str, holds: impl Fn(&MonitorStatus) -> bool) {
    let leader = cluster.status()["mds_leader"].as_str().expect("an address").to_owned();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let client = ControlClient::of_user([leader]).expect("credentials");
    wait_until(what, TIMEOUT, || match runtime.block_on(client.request(ControlRequest::MonitorStatus)) {
        Ok(ControlReply::Monitor(status)) if holds(&status) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
fn a_pool_that_grows_every_day_is_named_before_it_is_full() {
    if missing("a_pool_that_grows_every_day", &["faketime"]) {
        return;
    }
    let cluster = healthy(&["--osds", "1", "--osd-size", "256MiB"]);
    let address = cluster.volume("db", "1GiB").address;
    for day in 1..=3 {
        wait_for_capacity_samples(&cluster, day);
        let mut nbd = Nbd::open(&address, "db");
        for mib in day * 25..(day + 1) * 25 {
            assert_eq!(nbd.write(mib * MIB, &vec![1; MIB as usize]).expect("connected"), Ok(()));
        }
        nbd.disconnect();
        cluster.ok(&["down"]);
        with_clock(&cluster, &format!("+{day}d"), &["up"]);
    }
    let problem = first_problem(&cluster, "POOL_FILLING", "default");
    let growth = problem["pools"][0]["growth_per_day"].as_u64().expect("bytes");
    assert!((24 * MIB..26 * MIB).contains(&growth), "{problem}");
    assert!(cluster.ok(&["status"]).contains("forecast pool default is full in"));
    with_clock(&cluster, "+3d", &advice::printed(&problem, "--osds"));
    advice::wait_until_gone(&cluster, &problem);
    let mut nbd = Nbd::open(&address, "db");
    for mib in 25..100 {
        assert!(nbd.read(mib * MIB, MIB as u32).expect("connected") == Ok(vec![1; MIB as usize]), "MiB {mib}");
    }
}

#[test]
fn a_wrong_clock_and_an_old_metadata_backup_are_named() {
    if missing("a_wrong_clock_and_an_old_metadata_backup", &["faketime"]) {
        return;
    }
    let cluster = healthy(&[]);
    let canary = Canary::create(&cluster);
    cluster.ok(&["mds", "backup", &cluster.dir().join("backup").to_string_lossy()]);
    cluster.ok(&["osd", "kill", "2"]);
    with_clock(&cluster, "+630", &["osd", "start", "2"]);
    let problem = first_problem(&cluster, "CLOCK_SKEW", "");
    assert_says(&problem, "10 minutes ahead");
    cluster.ok(&["osd", "kill", "2"]);
    cluster.ok(&["osd", "start", "2"]);
    canary.assert_repaired(&problem);

    cluster.ok(&["down"]);
    with_clock(&cluster, "+9d", &["up"]);
    let problem = first_problem(&cluster, "METADATA_BACKUP_STALE", "");
    assert_says(&problem, "9 days old");
    canary.repair(&problem, "mds backup");
    cluster.wait_healthy();
}

#[test]
fn overdue_scrubs_are_named_and_catch_up_when_their_window_opens() {
    if missing("overdue_scrubs_are_named", &["faketime"]) {
        return;
    }
    let cluster = healthy(&[]);
    let canary = Canary::create(&cluster);
    let hour = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs() / 3600;
    cluster.ok(&["config", "set", "scrub_window", &format!("{0:02}:00-{0:02}:30", (hour + 12) % 24)]);
    wait_for_monitor(&cluster, "the scrub schedule has not begun", |status| !status.scrubs_since.is_empty());
    cluster.ok(&["down"]);
    with_clock(&cluster, "+8d", &["up"]);
    canary.repair(&advice::problem(&cluster, "SCRUB_OVERDUE", "default"), "ashlar scrub");
    cluster.ok(&["down"]);
    with_clock(&cluster, "+22d", &["up"]);
    cluster.ok(&["mds", "backup", &cluster.dir().join("backup").to_string_lossy()]);
    assert_says(&first_problem(&cluster, "SCRUB_OVERDUE", "default"), "no deep scrub");
    cluster.ok(&["config", "unset", "scrub_window"]);
    cluster.wait_healthy();
}

#[test]
fn a_certificate_near_its_end_is_named() {
    if missing("a_certificate_near_its_end", &["faketime", "openssl"]) {
        return;
    }
    let cluster = healthy(&["--osds", "1"]);
    let request = "openssl req -x509 -days 90 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api \
                   -keyout api.key -out api.crt";
    let issue = |offset: &str| {
        run_ok(Command::new("faketime").args(["-f", offset]).args(request.split(' ')).current_dir(cluster.dir()))
    };
    issue("-85d");
    let (dir, mds, port) = (cluster.dir().display(), &cluster.status()["mds_leader"], free_port());
    let config = cluster.dir().join("https.toml");
    let text = format!(
        "listen = '127.0.0.1:{port}'\nmds = [{mds}]\ncredentials = '{dir}/credentials/api.pem'\n\
         master_key_file = '{dir}/master-key'\n[tls]\ncertificate = '{dir}/api.crt'\nkey = '{dir}/api.key'\n"
    );
    std::fs::write(&config, text).expect("written");
    let mut daemons = Daemons::default();
    daemons.start("api", cluster.command(&["api", "--config"]).arg(config));
    let problem = first_problem(&cluster, "CERTIFICATE_EXPIRING", "");
    assert_says(&problem, "the https certificate");
    issue("+0d");
    advice::wait_until_gone(&cluster, &problem);
}

/// Waits until this is the only problem, then ends the fault.
fn only_problem(cluster: &mut hosts::Cluster, code: &str, subject: &str) -> hosts::Result<()> {
    hosts::wait_until(&format!("{code} {subject} is the only problem"), || {
        let problems = cluster.health()?["problems"].take();
        let is_named = problems[0]["code"] == code && problems[0]["subject"] == subject && problems[1].is_null();
        Ok((!is_named).then(|| problems.to_string()))
    })?;
    cluster.mend()?;
    cluster.wait_healthy()
}

#[test]
fn each_fault_of_a_host_or_the_network_is_one_problem() -> hosts::Result<()> {
    let Ok(network) = Network::new() else {
        skipped("each_fault_of_a_host_or_the_network", "it needs root, iproute2 and nftables");
        return Ok(());
    };
    let folder = tempfile::tempdir().expect("a temporary directory");
    let disks: Vec<_> = (1..=6).map(|id| folder.path().join(format!("disk-{id}"))).collect();
    for disk in &disks {
        std::fs::File::create(disk).and_then(|file| file.set_len(1024 * MIB)).expect("a sparse file");
    }
    let cluster = &mut hosts::Cluster::new(network, &binary(), folder.path(), &disks)?;

    let host = Host::Storage(cluster.leader()?);
    cluster.lose(host)?;
    only_problem(cluster, "HOST_DOWN", &host.to_string())?;

    cluster.network.cut(&[host], &host.others())?;
    hosts::wait_until("its daemons are cut off", || {
        let report = cluster.health()?.to_string();
        Ok((!["OSD_CUT_OFF", "MDS_CUT_OFF"].into_iter().all(|code| report.contains(code))).then_some(report))
    })?;
    only_problem(cluster, "HOST_CUT_OFF", &host.to_string())?;

    cluster.kill(Daemon::Mds(2));
    only_problem(cluster, "MDS_DOWN", "mds.2")?;

    cluster.hang(Daemon::Mds(3))?;
    only_problem(cluster, "MDS_HUNG", "mds.3")?;

    // Only traffic reveals a partition that spares the leader.
    let guest = Guest::start(cluster, 1, 1, Load::Mixed)?;
    let follower = Host::Storage(cluster.leader()? % 3 + 1);
    cluster.network.cut(&[Host::Gateway(1)], &[follower])?;
    only_problem(cluster, "NETWORK_PARTITION", &follower.to_string())?;
    guest.finish()
}

#[test]
fn a_path_that_drops_jumbo_frames_is_avoided_and_named() -> hosts::Result<()> {
    let Ok(network) = Network::new() else {
        skipped("a_path_that_drops_jumbo_frames", "it needs root, iproute2 and nftables");
        return Ok(());
    };
    network.use_jumbo_frames()?;
    let folder = tempfile::tempdir().expect("a temporary directory");
    let disks: Vec<_> = (1..=6).map(|id| folder.path().join(format!("disk-{id}"))).collect();
    for disk in &disks {
        std::fs::File::create(disk).and_then(|file| file.set_len(1024 * MIB)).expect("a sparse file");
    }
    let cluster = &mut hosts::Cluster::new(network, &binary(), folder.path(), &disks)?;
    let mut guest = Guest::start(cluster, 1, 1, Load::Mixed)?;
    let (gateway, storage) = (Host::Gateway(1), Host::Storage(cluster.leader()? % 3 + 1));
    for (from, to) in [(gateway, storage), (storage, gateway)] {
        guest.wait_for(200)?;
        cluster.network.drop_large_packets(from, to)?;
        guest.wait_for(200)?;
        let doctor = cluster.on_host(gateway, "doctor").output().expect("it runs");
        let said = String::from_utf8_lossy(&doctor.stdout);
        assert!(said.contains(&format!("MTU mismatch: {} answers", storage.ip())), "{said}");
        only_problem(cluster, "NETWORK_MTU_MISMATCH", &format!("{gateway},{storage}"))?;
    }
    guest.finish()
}
