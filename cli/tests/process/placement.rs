//! Disks that come and go: data moves by itself, under writes, and what moves is told before, meanwhile and afterwards.

use crate::support::advice;
use ashlar_test_kit::{Cluster, History, wait_until};
use serde_json::{Value, json};
use std::time::Duration;

/// A copy of everything, on two processors that others use too.
const PATIENCE: Duration = Duration::from_secs(120);
const BLOCKS: u64 = (64 << 20) / 4096;

/// Puts a setting in the place of the one that a daemon's configuration has.
fn configure(cluster: &Cluster, daemon: &str, key: &str, value: &str) {
    let path = cluster.dir().join(daemon).join("config.toml");
    let text = std::fs::read_to_string(&path).expect("written by up");
    let has_key = |line: &str| line.starts_with(&format!("{key} = "));
    assert!(text.lines().any(has_key), "{key}: {text}");
    let lines = text.lines().map(|line| if has_key(line) { format!("{key} = {value}\n") } else { format!("{line}\n") });
    std::fs::write(&path, lines.collect::<String>()).expect("ours");
}

/// Each of its OSDs is a host of its own.
pub fn of_hosts(osds: usize, osd_out_after: &str) -> Cluster {
    let cluster = Cluster::up(&["--osds", &osds.to_string()]);
    cluster.ok(&["down"]);
    (1..=osds).for_each(|id| configure(&cluster, &format!("osd.{id}"), "host", &format!("\"h{id}\"")));
    configure(&cluster, "mds.1", "osd_out_after", osd_out_after);
    cluster.up_again(&[]);
    // `up` waits for primaries only. An OSD that came late has to join again, and copies may have moved while only some hosts were renamed.
    wait_settled(&cluster);
    cluster
}

fn osd(cluster: &Cluster, id: u32) -> Value {
    let osds = cluster.json(&["osd", "list"]);
    osds.as_array().expect("a list").iter().find(|osd| osd["id"] == id).cloned().unwrap_or(Value::Null)
}

/// All copies are there, none is on its way, and none is to move.
fn wait_settled(cluster: &Cluster) {
    wait_until("data moves", PATIENCE, || {
        let status = cluster.status();
        let is_still = status["moving"]["pgs"] == json!([]) && status["moving"]["arriving"] == json!([]);
        let is_whole = status["pgs"]["active"] == status["pgs"]["total"];
        if !is_still || !is_whole {
            return Err(format!("{} {}", status["pgs"], status["moving"]));
        }
        let planned = &cluster.json(&["balance"])["planned"];
        // Moves that began in between are in neither answer.
        if cluster.status()["revision"] != status["revision"] {
            return Err("the view changes".to_owned());
        }
        if planned["copies"] == 0 && planned["pg_targets"] == json!({}) { Ok(()) } else { Err(planned.to_string()) }
    });
}

#[test]
fn disks_come_and_go_under_writes_and_nothing_is_lost() {
    under_writes(&of_hosts(4, "3"), |cluster| {
        one_comes(cluster, 5);
        one_is_emptied_and_removed(cluster);
        one_is_lost(cluster);
    });
}

#[test]
fn a_pool_grows_with_its_cluster_under_writes_and_nothing_is_lost() {
    under_writes(&of_hosts(3, "600"), |cluster| {
        let pool = || cluster.json(&["pool", "show", "default"]);
        cluster.ok(&["snapshot", "create", "v@before"]);
        let foretold = cluster.ok(&["what-if", "--add-osd", "host=new,size=2GiB"]);
        assert!(foretold.contains("grows from 32 to 64"), "{foretold}");
        one_comes(cluster, 4);
        assert_eq!(pool()["pg_count"], 64);
        let balance = cluster.json(&["balance"]);
        assert!(balance["balance"]["now"].as_f64().is_some_and(|ratio| ratio <= 1.03), "{balance}");
        assert!(cluster.ok(&["explain", "pg", "pg.1.0"]).contains("was split from pg.1.0"));

        cluster.refuses(&["pool", "set", "default", "--pgs", "32"], "cannot be merged");
        assert!(cluster.ok(&["pool", "set", "default", "--pgs", "128"]).contains("growing to 128"));
        wait_until("nothing splits", PATIENCE, || match pool() {
            pool if pool["pg_count"] == 64 => Err(pool.to_string()),
            _ => Ok(()),
        });
        cluster.ok(&["osd", "kill", "2"]);
        cluster.ok(&["snapshot", "delete", "v@before"]);
        cluster.up_again(&[]);
        wait_settled(cluster);
        assert_eq!((&pool()["pg_count"], &pool()["pgs_fixed"]), (&json!(128), &json!(true)));
    });
}

#[test]
fn a_volume_becomes_local_under_writes_and_then_needs_no_other_hosts_primary() {
    let cluster = of_hosts(5, "600");
    cluster.ok(&["down"]);
    let path = cluster.dir().join("gateway/config.toml");
    let config = std::fs::read_to_string(&path).expect("written by up");
    std::fs::write(path, format!("host = \"h4\"\n{config}")).expect("ours");
    cluster.up_again(&[]);
    under_writes(&cluster, |cluster| {
        let local = || cluster.json(&["volume", "show", "v"])["local"].clone();
        assert_eq!(local(), Value::Null);
        cluster.ok(&["pool", "set", "default", "--local-after", "1s"]);
        assert_eq!(local()["follows"], false);
        cluster.ok(&["volume", "migrate", "v", "--pool", "default"]);
        let all = json!({ "host": "h4", "replica_percent": 100, "primary_percent": 100, "follows": true });
        wait_until("the data follows", PATIENCE, || {
            Some(local()).filter(|it| *it != all).map_or(Ok(()), |it| Err(it.to_string()))
        });
        assert!(cluster.ok(&["volume", "show", "v"]).contains("100 % has a replica on h4, and 100 % its primary"));
        cluster.refuses(&["volume", "migrate", "v", "--pool", "default"], "already in pool default");

        cluster.ok(&["osd", "kill", "4"]);
        cluster.up_again(&[]);
        wait_until("the primaries return", PATIENCE, || {
            Some(local()).filter(|it| *it != all).map_or(Ok(()), |it| Err(it.to_string()))
        });
        cluster.ok(&["pool", "set", "default", "--pgs", "128"]);
        wait_settled(cluster);
        assert_eq!(local(), all, "a split moves the slice as a whole");
    });
}

/// Afterwards every acknowledged write is there, all copies agree, and every disk is clean.
fn under_writes(cluster: &Cluster, change: impl FnOnce(&Cluster)) {
    let volume = cluster.volume("v", "64MiB");
    let mut history = History::default();
    history.write_during(&mut volume.connect(), BLOCKS, PATIENCE, |more| {
        more("nothing is written", 1000);
        change(cluster);
        more("writes go on", 100);
    });
    history.check(&mut volume.connect()).expect("every acknowledged write is there");
    let scrub = cluster.json(&["scrub", "--deep", "--wait"]);
    assert_eq!((&scrub["mismatches"], &scrub["degraded_pgs"]), (&json!(0), &json!([])), "{scrub}");
    cluster.wait_healthy();
    cluster.ok(&["down"]);
    cluster.fsck_all();
}

fn one_comes(cluster: &Cluster, id: u32) {
    let predicted = cluster.json(&["what-if", "--add-osd", "host=new,size=2GiB"]);
    let copies = predicted["planned"]["copies"].as_u64().expect("a number");
    assert!(copies > 0 && predicted["unavailable"] == json!([]), "{predicted}");
    cluster.up_again(&["--osds", &id.to_string(), "--osd-size", "2GiB"]);
    wait_until("the new OSD has too few copies", PATIENCE, || match osd(cluster, id)["pgs"].as_u64() {
        // Step by step it may end with one more here and one less there.
        Some(has) if has + 2 >= copies => Ok(()),
        has => Err(format!("{has:?} of {copies}")),
    });
    wait_settled(cluster);
    let balance = cluster.json(&["balance"]);
    assert!(balance["balance"]["now"].as_f64().is_some_and(|ratio| ratio < 1.1), "{balance}");
}

fn one_is_emptied_and_removed(cluster: &Cluster) {
    cluster.refuses(&["osd", "remove", "1"], "`ashlar osd drain 1 --wait`");
    let drained = cluster.json(&["osd", "drain", "1", "--wait"]);
    assert_eq!((&drained["empty"], &drained["copies_left"]), (&json!(true), &json!(0)), "{drained}");
    wait_until("its space is not free", PATIENCE, || match &osd(cluster, 1)["space"]["data"] {
        data if *data == 0 => Ok(()),
        data => Err(format!("{data} bytes are left")),
    });
    cluster.ok(&["osd", "remove", "1"]);
    assert_eq!(osd(cluster, 1), Value::Null);
    assert!(!cluster.dir().join("osd.1").exists(), "the file that was its disk is deleted");
    assert_eq!(cluster.pid("osd.1"), None);
    assert_eq!(cluster.up_again(&[])["started"], json!([]), "nobody starts it again");
}

/// It heals without anybody.
fn one_is_lost(cluster: &Cluster) {
    cluster.ok(&["osd", "kill", "2"]);
    wait_until("others don't get its copies", PATIENCE, || match osd(cluster, 2) {
        osd if osd["out"] == "silent" && osd["pgs"] == 0 => Ok(()),
        osd => Err(osd.to_string()),
    });
    wait_settled(cluster);
    let text = cluster.ok(&["status"]);
    assert!(text.contains("osd.2 was marked out"), "{text}");
    cluster.ok(&["osd", "remove", "2"]);
}

#[test]
fn what_would_move_and_why_is_told_by_the_code_that_decides() {
    let cluster = of_hosts(3, "600");
    cluster.ok(&["volume", "create", "v", "--size", "64MiB"]);
    cluster.refuses(&["osd", "drain", "1"], "cannot drain osd.1");
    let lost = cluster.json(&["what-if", "--lose-host", "h1", "--lose-host", "h2"]);
    assert_eq!(lost["unavailable"], json!([]));
    let total = cluster.status()["pgs"]["total"].as_u64();
    assert_eq!(lost["read_only"].as_array().map(|pgs| pgs.len() as u64), total, "one copy of three is left");
    assert_eq!(lost["planned"]["no_place"].as_u64(), total.map(|pgs| 2 * pgs), "one host can't have them all");
    let joined = cluster.json(&["what-if", "--lose-host", "h1", "--add-osd", "host=h4,size=2GiB"]);
    assert_eq!(joined["planned"]["reasons"], json!({ "out": total }), "{joined}");
    cluster.refuses(&["what-if", "--lose-host", "h9"], "h9");

    let pg = cluster.json(&["explain", "pg", "pg.1.0"]);
    assert_eq!((&pg["state"], &pg["failure_domain_met"]), (&json!("fully in sync"), &json!(true)), "{pg}");
    assert_eq!(pg["if_out"][0]["to"], Value::Null, "there is no fourth host: {pg}");
    assert!(cluster.ok(&["explain", "pg", "pg.1.0"]).contains("no moves are planned"));
    cluster.refuses(&["explain", "pg", "pg.9.0"], "pg.9.0 does not exist");
    let of_osd = cluster.json(&["explain", "osd", "2"]);
    assert_eq!((&of_osd["host"], of_osd["copies"].as_u64()), (&json!("h2"), total), "{of_osd}");
    cluster.refuses(&["explain", "osd", "9"], "osd.9 does not exist");
    let volume = cluster.json(&["explain", "volume", "v"]);
    assert_eq!(volume["osds"][0], json!({ "osd": 1, "chunks": 16 }), "{volume}");

    // What can't be is no secret, and is met as soon as it can be.
    let set = cluster.json(&["pool", "set", "default", "--failure-domain", "rack"]);
    assert_eq!((&set["failure_domain"], &set["failure_domain_met"]), (&json!("rack"), &json!(false)), "{set}");
    let status = cluster.status();
    assert!(status["problems"][0]["what"].as_str().is_some_and(|what| what.contains("different racks")), "{status}");
    cluster.ok(&advice::printed(&advice::problem(&cluster, "POOL_TOO_FEW_DOMAINS", "default"), "osd place 1"));
    for id in ["2", "3"] {
        cluster.ok(&["osd", "place", id, "--rack", &format!("r{id}")]);
    }
    assert_eq!(cluster.json(&["pool", "list"])[0]["failure_domain_met"], true);
    cluster.wait_healthy();

    cluster.ok(&["balance", "pause"]);
    assert_eq!(cluster.json(&["balance"])["paused"], true);
    cluster.ok(&["balance", "resume"]);
    cluster.ok(&["osd", "reweight", "3", "50"]);
    assert_eq!(osd(&cluster, 3)["weight"], 50);
    assert!(cluster.ok(&["osd", "out", "3"]).contains("`ashlar osd in 3`"));
    assert_eq!(osd(&cluster, 3)["out"], "asked");
    cluster.ok(&["osd", "in", "3"]);
    assert_eq!(osd(&cluster, 3)["out"], Value::Null);
}

#[test]
fn a_drain_is_a_job_and_a_dead_disk_is_replaced() {
    let cluster = Cluster::up(&[]);
    let mut nbd = cluster.volume("v", "64MiB").connect();
    assert_eq!(nbd.write(0, &[7; 4096]).expect("connected"), Ok(()));
    // With three OSDs for three copies it can't get anywhere.
    let job = cluster.json(&["osd", "out", "1"])["job"].to_string();
    assert!(cluster.ok(&["job", "pause", &job]).contains("drain osd.1, paused, 0 %"));
    assert_eq!(cluster.json(&["job", "list"])[0]["copies_left"], osd(&cluster, 1)["pgs"]);
    assert_eq!(cluster.status()["jobs"][0]["state"], "paused");
    cluster.refuses(&["job", "rate", &job, "1MiB"], "cannot set a rate");
    cluster.ok(&["job", "cancel", &job]);
    assert_eq!((&osd(&cluster, 1)["out"], cluster.json(&["job", "list"])), (&Value::Null, json!([])));

    cluster.ok(&["balance", "pause"]);
    cluster.up_again(&["--osds", "4"]);
    kill(&cluster, 1);
    let health = cluster.run(&["health"]);
    assert!(!health.ok && health.stdout.contains("osd.1 is down"), "{health:?}");
    assert_eq!(cluster.json(&["osd", "replace", "1", "--with", "4", "--wait"])["empty"], true);
    cluster.ok(&["osd", "remove", "1"]);
    // The command has waited for the new copies, whatever else is reported.
    assert_eq!(cluster.status()["pgs"]["degraded"], 0);
    cluster.wait_healthy();
    assert!(cluster.ok(&["health"]).starts_with("healthy"));
    [2, 3].into_iter().for_each(|id| kill(&cluster, id));
    assert_eq!(nbd.read(0, 4096).expect("connected"), Ok(vec![7; 4096]), "from the new OSD alone");
}

fn kill(cluster: &Cluster, id: u32) {
    cluster.ok(&["osd", "kill", &id.to_string()]);
    wait_until(
        "it is not down",
        PATIENCE,
        || if osd(cluster, id)["up"] == false { Ok(()) } else { Err(id.to_string()) },
    );
}

#[test]
fn the_last_good_copy_is_removed_only_by_force_and_the_volume_works_afterwards() {
    let cluster = Cluster::up(&[]);
    cluster.ok(&["pool", "set", "default", "--min-size", "1"]);
    let mut nbd = cluster.volume("v", "64MiB").connect();
    for id in 1..=3 {
        // The others miss its barrier.
        cluster.ok(&["snapshot", "create", &format!("v@s{id}")]);
        assert_eq!(nbd.write(0, &[id; 4096]).expect("connected"), Ok(()));
        kill(&cluster, id.into());
    }
    cluster.ok(&["osd", "start", "1"]);
    cluster.ok(&["osd", "start", "2"]);
    for line in [cluster.fails(&["osd", "remove", "3"]), cluster.fails(&["osd", "remove", "3", "--force"])] {
        assert!(line.contains("--force --accept-data-loss") && line.contains("100 % of every volume"), "{line}");
    }
    cluster.ok(&["osd", "remove", "3", "--force", "--accept-data-loss"]);
    assert_eq!(nbd.read(0, 4096).expect("connected"), Ok(vec![2; 4096]), "the newest that is left");
    assert_eq!(nbd.write(4096, &[4; 4096]).expect("connected"), Ok(()));
    cluster.ok(&["pool", "set", "default", "--replicas", "2"]);
    wait_settled(&cluster);
    assert_eq!(cluster.json(&["scrub", "--deep", "--wait"])["mismatches"], 0);
}
