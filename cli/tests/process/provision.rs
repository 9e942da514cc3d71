//! When volumes get their space, what pools may promise, and where space is said to be.

use crate::support::advice;
use ashlar_test_kit::nbd::{CMD_TRIM, ENOSPC};
use ashlar_test_kit::process::Process;
use ashlar_test_kit::{Cluster, MIB, Nbd, freeze, pool_code, raw_bytes, signal, usual_osds, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use std::process::Stdio;
use std::time::Duration;

fn write(nbd: &mut Nbd, from: u64, to: u64, number: u8) -> Result<(), u32> {
    (from..to).step_by(MIB as usize).try_for_each(|at| nbd.write(at, &vec![number; MIB as usize]).expect("connected"))
}

fn space(cluster: &Cluster, volume: &str) -> Value {
    cluster.json(&["volume", "show", volume])["space"].clone()
}

/// What OSDs tell comes with heartbeats, and what was overwritten is freed when nothing else is going on.
fn wait_for(cluster: &Cluster, what: &str, volume: &str, wanted: impl Fn(&Value) -> bool) {
    wait_until(what, Duration::from_secs(30), || match space(cluster, volume) {
        space if wanted(&space) => Ok(()),
        space => Err(space.to_string()),
    });
}

#[test]
fn a_lazy_volume_finds_its_space_on_disks_that_others_have_filled() {
    let cluster = Cluster::up(&["--osd-size", "320MiB"]);
    let text = cluster.ok(&["volume", "create", "lazy", "--size", "64MiB", "--provision", "lazy"]);
    assert!(text.contains("fully reserved"), "{text}");
    let shown = cluster.json(&["volume", "show", "lazy"]);
    assert_eq!((&shown["provision"], &shown["state"]), (&"lazy".into(), &"available".into()));
    assert!(shown["space"]["reserved"].as_u64() >= Some(raw_bytes(64 * MIB)), "{shown}");
    // As large as all disks together: six that hold shards can take a whole GiB.
    let size = u64::from(usual_osds()) * 320 * MIB;
    let thin = cluster.volume("thin", &size.to_string());
    let mut nbd = Nbd::open(&thin.address, "thin");
    assert_eq!(write(&mut nbd, 0, size, 1), Err(ENOSPC));
    let lazy = cluster.attach(&["lazy"]);
    let mut nbd = Nbd::open(&lazy.address, "lazy");
    for number in 1..=3 {
        assert_eq!(write(&mut nbd, 0, 64 * MIB, number), Ok(()), "round {number}");
    }
    let line = cluster.fails(&["volume", "create", "more", "--size", "64MiB", "--provision", "lazy"]);
    assert!(line.contains("cannot reserve space for volume more") && line.contains("are needed there"), "{line}");
    assert_eq!(cluster.json(&["volume", "list"]).as_array().map(Vec::len), Some(2), "nothing is left of it");
    cluster.refuses(&["volume", "set", "thin", "--provision", "lazy"], "cannot reserve space");
    cluster.refuses(&["snapshot", "create", "lazy@s"], "--thin-snapshots");
    cluster.ok(&["snapshot", "create", "lazy@s", "--thin-snapshots"]);
    assert_eq!(cluster.json(&["volume", "show", "lazy"])["provision"], "thin");
}

#[test]
fn a_volume_is_made_lazy_and_thin_again_while_it_is_written() {
    let cluster = Cluster::up(&[]);
    let export = cluster.volume("v", "64MiB");
    let mut nbd = Nbd::open(&export.address, "v");
    assert_eq!(write(&mut nbd, 0, 16 * MIB, 1), Ok(()));
    assert_eq!(cluster.json(&["volume", "set", "v", "--provision", "lazy"])["provision"], "lazy");
    assert_eq!(write(&mut nbd, 0, 32 * MIB, 2), Ok(()));
    wait_for(&cluster, "32 MiB are filled", "v", |space| space["live"] == raw_bytes(32 * MIB));
    let left = space(&cluster, "v")["reserved"].as_u64().expect("a number");
    assert!((raw_bytes(32 * MIB)..raw_bytes(32 * MIB) + u64::from(usual_osds()) * MIB).contains(&left), "{left}");
    cluster.ok(&["volume", "extend", "v", "--size", "128MiB"]);
    wait_for(&cluster, "more is reserved", "v", |space| space["reserved"].as_u64() > Some(raw_bytes(95 * MIB)));
    cluster.kill_everything();
    cluster.up_again(&[]);
    assert_eq!(cluster.json(&["volume", "show", "v"])["provision"], "lazy");
    assert_eq!(cluster.json(&["volume", "set", "v", "--provision", "thin"])["provision"], "thin");
    assert_eq!(space(&cluster, "v")["reserved"], 0);
}

#[test]
fn a_volume_is_shrunk_only_where_nothing_is_lost_or_by_force_and_grows_again_with_zeroes() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let export = cluster.volume("v", "64MiB");
    let mut nbd = Nbd::open(&export.address, "v");
    assert_eq!(write(&mut nbd, 0, 4 * MIB, 1), Ok(()));
    assert_eq!(write(&mut nbd, 20 * MIB, 21 * MIB, 2), Ok(()));
    nbd.disconnect();
    cluster.ok(&["snapshot", "create", "v@s"]);
    let set = |size, more: &[&'static str]| [&["volume", "set", "v", "--size", size][..], more].concat();
    cluster.ok(&["volume", "detach", "v"]);
    cluster.refuses(&set("32MiB", &[]), "use --shrink to make it smaller");
    assert_eq!(cluster.json(&set("32MiB", &["--shrink"]))["size"], 32 * MIB);
    let line = cluster.fails(&set("2MiB", &["--shrink"]));
    assert!(line.contains("has data beyond 2097152 bytes, starting at 2097152") && line.contains("--force"), "{line}");
    cluster.refuses(&set("10MiB", &["--shrink"]), "starting at 20971520");
    assert_eq!(cluster.json(&set("2MiB", &["--shrink", "--force"]))["size"], 2 * MIB);
    assert_eq!(cluster.json(&set("64MiB", &[]))["size"], 64 * MIB);
    let export = cluster.attach(&["v"]);
    let mut nbd = Nbd::open(&export.address, "v");
    let byte = |nbd: &mut Nbd, at| nbd.must_read(at, 4096)[0];
    assert_eq!([0, 2 * MIB, 20 * MIB].map(|at| byte(&mut nbd, at)), [1, 0, 0]);
    // The end within a block: what lies before it is no reason to refuse, and what lies behind it in that block is cleared alone.
    let odd = 30 * MIB + 512;
    nbd.must_write(30 * MIB, &[5; 512]);
    nbd.disconnect();
    cluster.ok(&["volume", "detach", "v"]);
    let odd_size = odd.to_string();
    assert_eq!(cluster.json(&["volume", "set", "v", "--size", &odd_size, "--shrink"])["size"], odd);
    let less = (odd - 256 - 256).to_string();
    cluster.refuses(&["volume", "set", "v", "--size", &less, "--shrink"], "starting at 31457280");
    let before = cluster.attach(&["v@s"]);
    let mut nbd = Nbd::open(&before.address, "v@s");
    assert_eq!([0, 2 * MIB, 20 * MIB].map(|at| byte(&mut nbd, at)), [1, 1, 2], "the snapshot keeps it");
}

#[test]
fn a_pool_promises_no_more_than_it_is_allowed_to() {
    let cluster = Cluster::up(&[]);
    cluster.ok(&["pool", "create", "small", "--replicas", "3", "--over-commit", "1.5"]);
    cluster.ok(&["volume", "create", "a", "--size", "2GiB", "--pool", "small"]);
    cluster.wait_healthy();
    cluster.ok(&["volume", "create", "b", "--size", "512MiB", "--pool", "small"]);
    let problems = cluster.status()["problems"].to_string();
    assert!(problems.contains("pool small has provisioned 7.5GiB of its over-commit limit of 9GiB"), "{problems}");
    let line = cluster.fails(&["volume", "create", "c", "--size", "1GiB", "--pool", "small"]);
    assert!(line.contains("over-commit ratio of 1.5") && line.contains("pool set small"), "{line}");
    cluster.ok(&["volume", "delete", "b", "--defer", "1d"]);
    cluster.refuses(
        &["volume", "create", "c", "--size", "1GiB", "--pool", "small"],
        "including 536870912 for volumes in the bin (`bin purge`",
    );
    let shown = cluster.ok(&["pool", "show", "small"]);
    assert!(shown.contains("the bin holds 1.5GiB of the provisioned space"), "{shown}");
    assert!(cluster.status()["problems"].to_string().contains("empty the bin, which holds 1.5GiB"));
    cluster.ok(&["bin", "restore", "b"]);
    advice::follow(&cluster, &advice::problem(&cluster, "POOL_OVER_COMMITTED", "small"), "--over-commit");
    cluster.ok(&["pool", "set", "small", "--over-commit", "none"]);
    cluster.ok(&["volume", "create", "c", "--size", "1GiB", "--pool", "small"]);
    let shown = cluster.json(&["pool", "show", "small"]);
    assert_eq!(
        (&shown["space"]["provisioned"], &shown["space"]["over_commit"]),
        (&(3 * 3584 * MIB).into(), &Value::Null)
    );
    cluster.refuses(&["pool", "show", "nothing"], "\"nothing\" does not exist");
}

/// Stops `volume clone` while it waits for its reservation. Returns `None` if the command was faster.
fn stop_while_reserving(cluster: &Cluster, name: &str) -> Option<Process> {
    let is_reserving = || {
        let volumes = cluster.json(&["volume", "list"]);
        volumes.as_array().expect("a list").iter().any(|volume| volume["name"] == name && volume["reserving"] == true)
    };
    cluster.wait_healthy();
    let osd = cluster.pid("osd.1").expect("it runs");
    freeze(osd);
    let mut command = cluster.command(&["volume", "clone", "golden@s", name, "--provision", "lazy"]);
    let mut running = Process(command.spawn().expect("it starts"));
    let mut has_ended = false;
    while !has_ended && !is_reserving() {
        has_ended = running.try_wait().expect("it is our child").is_some();
    }
    if !has_ended {
        signal(running.id().cast_signed(), Signal::STOP);
    }
    let is_caught = !has_ended && is_reserving();
    signal(osd, Signal::CONT);
    cluster.wait_healthy();
    is_caught.then_some(running)
}

#[test]
fn a_clone_that_was_used_before_its_command_failed_goes_to_the_bin() {
    let cluster = Cluster::up(&[]);
    cluster.ok(&["volume", "create", "golden", "--size", "1MiB"]);
    cluster.ok(&["snapshot", "create", "golden@s"]);
    let caught = (0..10).find_map(|attempt| {
        let name = format!("c{attempt}");
        stop_while_reserving(&cluster, &name).map(|running| (name, running))
    });
    let (name, mut running) = caught.expect("a reservation waits for a frozen OSD");
    let name = name.as_str();
    let connect = || cluster.open(name);
    assert_eq!(write(&mut connect(), 0, MIB, 7), Ok(()));
    cluster.ok(&["volume", "detach", name]);
    cluster.ok(&["volume", "set", name, "--provision", "thin"]);
    signal(running.id().cast_signed(), Signal::CONT);
    assert!(!running.wait().expect("it ends").success());

    assert_eq!(cluster.json(&["bin", "list"])[0]["name"], name);
    cluster.ok(&["bin", "restore", name]);
    assert_eq!(connect().must_read(0, 4096), vec![7; 4096]);
}

#[test]
fn clones_and_imports_have_their_space_at_once_or_are_not_made() {
    let cluster = Cluster::up(&["--osd-size", "320MiB"]);
    let golden = cluster.volume("golden", "16MiB");
    let mut nbd = Nbd::open(&golden.address, "golden");
    assert_eq!(write(&mut nbd, 0, 4 * MIB, 9), Ok(()));
    nbd.disconnect();
    cluster.ok(&["volume", "detach", "golden"]);
    cluster.ok(&["snapshot", "create", "golden@s"]);
    let provision = |name: &str| cluster.json(&["volume", "show", name])["provision"].clone();
    let clones = ["volume", "clone", "golden@s", "--provision", "lazy", "--count"];
    let text = cluster.ok(&[&clones[..], &["3", "--name-template", "c-%d"]].concat());
    assert!(text.contains("3 volumes cloned") && text.contains("fully reserved"), "{text}");
    assert!((1..=3).all(|nth| provision(&format!("c-{nth}")) == "lazy"));
    let too_many = (40 * pool_code().map_or(1, |code| u32::from(code.data()))).to_string();
    cluster.refuses(
        &[&clones[..], &[&too_many, "--name-template", "d-%d"]].concat(),
        "cloning failed and was rolled back: cannot reserve space for volume d-",
    );
    let volumes = |cluster: &Cluster| cluster.json(&["volume", "list"]).as_array().map_or(0, Vec::len);
    wait_until("some clones are left", Duration::from_secs(30), || match volumes(&cluster) {
        4 => Ok(()),
        count => Err(format!("{count} volumes")),
    });
    assert_eq!(cluster.json(&["bin", "list"]).as_array().map(Vec::len), Some(0));
    // OSDs tell a moment later that what was reserved for the others is free again.
    cluster.wait_until_ok(
        "there is room again",
        Duration::from_secs(30),
        &["volume", "clone", "golden@s", "eager", "--provision", "eager"],
    );
    let eager = cluster.json(&["volume", "show", "eager"]);
    assert_eq!((&eager["provision"], &eager["origin"]), (&"eager".into(), &Value::Null));
    let mut nbd = cluster.open("eager");
    assert_eq!(nbd.must_read(0, 4096), vec![9; 4096]);
    let image = cluster.dir().join("image");
    std::fs::write(&image, vec![7; 3 * MIB as usize]).expect("made");
    let image = image.to_str().expect("a plain path");
    for (name, how) in [("i", "lazy"), ("j", "eager")] {
        cluster.ok(&["volume", "import", image, name, "--size", "8MiB", "--provision", how]);
        assert_eq!(provision(name), how);
    }
    wait_for(&cluster, "not all is written", "j", |space| space["live"].as_u64() == Some(raw_bytes(8 * MIB)));
    cluster.refuses(
        &["volume", "import", image, "k", "--size", "2GiB", "--provision", "lazy"],
        "cannot reserve space for volume k",
    );
    assert!(cluster.fails(&["volume", "show", "k"]).contains("does not exist"), "nothing is left of it");
    cluster.refuses(
        &["volume", "import", image, "k", "--provision", "eager", "--disk-mode", "independent-nonpersistent"],
        "cannot be eager",
    );
}

#[test]
fn an_import_can_be_interrupted_while_it_waits_for_the_zeroing() {
    let cluster = Cluster::up(&[]);
    let image = cluster.dir().join("image");
    std::fs::write(&image, vec![7; MIB as usize]).expect("made");
    // The gateway would run the job.
    let gateway = cluster.pid("gateway").expect("it runs");
    freeze(gateway);
    let image = image.to_str().expect("a plain path");
    let mut import = cluster.command(&["volume", "import", image, "v", "--size", "8MiB", "--provision", "eager"]);
    let import = import.stderr(Stdio::piped()).spawn().expect("started");
    wait_until("the zeroing has not begun", Duration::from_secs(60), || {
        let jobs = cluster.ok(&["job", "list"]);
        jobs.contains("zero").then_some(()).ok_or(jobs)
    });
    signal(import.id().try_into().expect("a process id"), Signal::INT);
    let ended = import.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(!ended.status.success() && said.contains("the image is complete and the zeroing continues"), "{said}");
    signal(gateway, Signal::CONT);
    wait_for(&cluster, "not all is written", "v", |space| space["live"].as_u64() == Some(raw_bytes(8 * MIB)));
}

/// Each block is in one part, and the parts are all that the OSDs have in use.
#[test]
fn what_is_used_is_told_to_the_block_and_comes_back_to_the_block() {
    let cluster = Cluster::up(&[]);
    let export = cluster.volume("v", "64MiB");
    let data = |cluster: &Cluster| -> u64 {
        let osds = cluster.status()["osds"].as_array().cloned().unwrap_or_default();
        osds.iter().map(|osd| osd["space"]["data"].as_u64().unwrap_or(u64::MAX / 8)).sum()
    };
    wait_until("nothing is used", Duration::from_secs(20), || match data(&cluster) {
        0 => Ok(()),
        bytes => Err(bytes.to_string()),
    });
    let mut nbd = Nbd::open(&export.address, "v");
    assert_eq!(write(&mut nbd, 0, 10 * MIB, 1), Ok(()));
    cluster.ok(&["snapshot", "create", "v@one"]);
    assert_eq!(write(&mut nbd, 4 * MIB, 8 * MIB, 2), Ok(()));
    assert_eq!(write(&mut nbd, 4 * MIB, 8 * MIB, 3), Ok(()), "over what is live");
    wait_for(&cluster, "live and snapshots", "v", |s| {
        s["live"] == raw_bytes(4 * MIB) && s["snapshots"] == raw_bytes(10 * MIB)
    });
    cluster.ok(&["volume", "clone", "v@one", "c"]);
    wait_for(&cluster, "shared", "v", |s| {
        s["shared"] == raw_bytes(10 * MIB) && s["snapshots"] == 0 && s["live"] == raw_bytes(4 * MIB)
    });
    assert_eq!(space(&cluster, "c")["live"], 0);
    let pool = cluster.json(&["pool", "show", "default"])["space"].clone();
    let parts = ["live", "snapshots", "shared", "garbage"].map(|part| pool[part].as_u64().expect("a number"));
    assert_eq!(parts.iter().sum::<u64>(), data(&cluster), "{pool}");
    nbd.must_run(CMD_TRIM, 4 * MIB, 4 * MIB as u32);
    wait_for(&cluster, "trimmed", "v", |s| s["live"] == 0);
    cluster.ok(&["volume", "delete", "c", "--now"]);
    nbd.disconnect();
    cluster.ok(&["volume", "detach", "v"]);
    cluster.ok(&["volume", "delete", "v", "--snapshots", "--now"]);
    wait_until("everything is free again", Duration::from_secs(30), || match data(&cluster) {
        0 => Ok(()),
        bytes => Err(format!("{bytes} bytes")),
    });
}
