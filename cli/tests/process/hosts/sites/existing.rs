//! Stretches clusters that were installed without a witness, and makes the mistakes that an operator might.

use super::*;
use std::net::UdpSocket;
use std::process::Command;
use std::sync::mpsc::{self, TryRecvError};

const STRETCH: &str = "pool stretch default --zones east,west --witness tiebreaker";

fn token(stretched: &Value, host: usize) -> &str {
    let invited = stretched["hosts"].as_array().expect("a list").iter().find(|it| it["name"] == NAMES[host]);
    invited.and_then(|it| it["token"].as_str()).expect("a token")
}

/// Delays the west's packets by keeping a queue full, since not every kernel has netem.
fn with_congestion(sites: &Sites, check: impl FnOnce()) {
    let tc = |line: &str| {
        sites.on(WEST);
        assert!(Command::new("tc").args(words(line)).status().expect("iproute2").success(), "{line}");
    };
    tc("qdisc add dev eth0 root tbf rate 10mbit burst 4kb limit 1mb");
    let socket = UdpSocket::bind((MACHINES[WEST].ip(), 0)).expect("our own address");
    let (running, stopped) = mpsc::channel::<()>();
    let sender = std::thread::spawn(move || {
        while stopped.try_recv() == Err(TryRecvError::Empty) {
            socket.send_to(&[0; 1400], (MACHINES[EAST].ip(), 9)).expect("our own link");
        }
    });
    check();
    drop(running);
    sender.join().expect("no panic");
    tc("qdisc del dev eth0 root");
}

#[test]
fn three_voters_are_stretched_in_two_commands_and_each_weakness_is_reported() {
    let init = "init --hosts host-2,host-3,host-4 --mds-nodes 3 --zone east";
    let Some(mut sites) = Sites::install(4, init) else { return };
    sites.on(EAST).wait_for(3, "mds", "votes");
    sites.ok(EAST, "pool create default --replicas 3");
    says(&sites.fails(EAST, "pool stretch default --witness host-4"), "outside both sites");
    says(&sites.fails(EAST, "pool stretch default --zones east,north --witness tiebreaker"), "0 in zone north");
    assert!(!sites.ok(EAST, "host list").contains("tiebreaker"));
    says(&sites.ok(EAST, &documented(STRETCH, &[])), "mds.3 on host-3 will be removed");
    let stretched = sites.json(EAST, STRETCH);
    sites.wait_for_warning(EAST, "SITE_NO_FAILOVER", "there is no witness");
    sites.on(EAST).wait_for(3, "mds", "votes");
    let in_site = format!("join {} --zone east --dir {}", token(&stretched, WITNESS), sites.hosts[WITNESS].dir());
    says(&sites.fails(WITNESS, &in_site), "outside both sites");
    let mut agent = sites.on(WEST).cli.command(&["agent", "--disk", &sites.disk(WEST)]);
    sites.hosts[WEST].daemons.start("agent", &mut agent);
    sites.join(WITNESS, token(&stretched, WITNESS));
    sites.wait_protected(EAST);
    says(&sites.fails(EAST, "pool stretch default --witness another"), "has the witness tiebreaker");
    sites.hosts[WEST].daemons.kill("agent");

    // The leader still hears every node.
    sites.network.cut(&[MACHINES[WEST]], &[MACHINES[WITNESS]]).expect("our own firewall");
    sites.wait_for_warning(EAST, "SITE_NO_FAILOVER", "on host-2 and the witness");
    says(&sites.ok(EAST, "what-if --lose east"), "loses its majority");
    sites.network.heal().expect("our own firewall");
    with_congestion(&sites, || {
        sites.wait_for_warning(EAST, "SITE_LINK_SLOW", "between the sites");
        sites.wait_for_warning(EAST, "WITNESS_IN_SITE", "seems to be in the metadata leader's site");
    });
    sites.wait_for_warning(EAST, "AGENT_DOWN", "on host-2");
    sites.on(WEST);
    sites.hosts[WEST].daemons.start("agent", &mut agent);
    sites.wait_protected(EAST);

    sites.ok(EAST, &format!("osd create --disk {}2 --size 2GiB", sites.disk(EAST)));
    sites.hosts[EAST].start("osd-5");
    sites.wait_for_warning(EAST, "SITES_UNEQUAL", "site west has");
    sites.ok(WEST, &format!("osd create --disk {}2 --size 2GiB", sites.disk(WEST)));
    sites.hosts[WEST].start("osd-6");
    sites.wait(EAST, "health", "the sites are equal", |health| !health.to_string().contains("SITES_UNEQUAL"));

    sites.hosts.iter_mut().for_each(|host| host.daemons.kill_all());
    for (host, was_removed) in [(WEST, false), (2, true)] {
        let risks = sites.on(host).cli.run(&words("site takeover"));
        says(&risks.stderr, "nothing was changed");
        assert_eq!(risks.stdout.contains("seems to have been removed"), was_removed, "{}", risks.stdout);
    }
}

/// Two hosts, of which the second gets a metadata node that cannot vote until the witness joins.
fn stretch_one_voter() -> Option<(Sites, Value)> {
    let mut sites = Sites::install(2, "init --hosts host-2")?;
    sites.ok(EAST, "pool create default --replicas 2");
    let stretched = sites.json(EAST, "pool stretch default --witness tiebreaker");
    sites.ok(WEST, &format!("join {} --dir {}", token(&stretched, WEST), sites.hosts[WEST].dir()));
    sites.hosts[WEST].start("mds");
    sites.on(EAST).wait_for(2, "mds", "heard");
    Some((sites, stretched))
}

#[test]
fn one_voter_becomes_three_and_a_compute_host_joins_a_site() {
    const COMPUTE: usize = 2;
    let Some((mut sites, stretched)) = stretch_one_voter() else { return };
    sites.join(WITNESS, token(&stretched, WITNESS));
    sites.wait_protected(EAST);

    let hosts = |sites: &Sites, site: usize| sites.json(EAST, "site status")["sites"][site]["hosts"].to_string();
    let token = sites.ok(EAST, "host add compute --roles gateway");
    sites.ok(COMPUTE, &format!("join {} --zone host-2 --dir {}", token.trim(), sites.hosts[COMPUTE].dir()));
    says(&hosts(&sites, WEST), "compute");
    sites.start(COMPUTE);
    let place = documented("site place HOST ZONE", &["compute", "host-1"]);
    sites.wait(EAST, &place, "the gateway has reported", |placed| placed["zone"] == "host-1");
    says(&hosts(&sites, EAST), "compute");
    sites.hosts[COMPUTE].daemons.kill_all();
    sites.wait(EAST, "host rename compute renamed", "the gateway is down", |it| it["name"] == "renamed");
    assert_eq!(hosts(&sites, EAST), r#"["host-1","renamed"]"#);

    let mut guest = sites.guest(WEST);
    sites.set_power([EAST], false);
    sites.wait_for_problem(WEST, "SITE_DOWN");
    served(&mut guest, "site lost");
    guest.finish().expect("every acknowledged write is there");
}

#[test]
fn a_killed_takeover_from_a_learner_is_repeated_and_the_other_sites_writes_can_be_read() {
    let Some((mut sites, _)) = stretch_one_voter() else { return };
    let mut guest = sites.guest(WEST);
    sites.wait(EAST, "status", "all copies are in sync", |status| status["pgs"]["active"] == status["pgs"]["total"]);
    served(&mut guest, "before the cut");
    sites.wait(EAST, "mds list", "the learner has caught up", |it| it[1]["behind"] == 0 && it[1]["votes"] == false);
    guest.expect_disconnect();
    sites.cut(EAST, WEST);
    sites.cut(WEST, EAST);
    sites.hosts[WEST].daemons.kill_all();
    let (file, data) = (format!("{}/late", sites.hosts[EAST].dir()), b"only in the east".repeat(1 << 16));
    std::fs::write(&file, &data).expect("ours");
    sites.ok(EAST, &format!("volume import {file} late --format raw"));

    let takeover = "site takeover --accept-data-loss";
    let mut killed = sites.on(WEST).cli.command(&words(takeover)).spawn().expect("built");
    let has_begun = || {
        let mut files = sites.hosts[WEST].cli.dir().read_dir().expect("ours").flatten();
        files.any(|file| file.file_name().to_string_lossy().starts_with("mds-"))
    };
    while !has_begun() && killed.try_wait().expect("our child").is_none() {
        std::thread::sleep(Duration::from_millis(1));
    }
    killed.kill().expect("our child");
    eprintln!("the first takeover ended with {}", killed.wait().expect("our child"));
    // An operator who has missed the output also repeats a complete one.
    for _ in 0..2 {
        says(&sites.ok(WEST, takeover), "The cluster now consists of host-2");
    }
    sites.network.heal().expect("our own firewall");
    sites.start(WEST);
    served(&mut guest, "taken over");
    guest.finish().expect("the west has kept its writes");
    assert!(!sites.ok(WEST, "volume list").contains("late"));
    sites.ok(EAST, &format!("volume export late {file}.saved"));
    assert!(std::fs::read(format!("{file}.saved")).expect("exported") == data);
}

#[test]
fn a_pool_is_stretched_only_if_it_fits_and_a_replaced_host_stays_its_site() {
    let Some(mut sites) = Sites::install(2, "init --hosts host-2 --witness tiebreaker") else { return };
    sites.ok(EAST, "pool create default --replicas 1");
    sites.ok(EAST, "volume create large --size 1GiB --provision lazy");
    says(&sites.fails(EAST, "pool stretch default"), "more in zone host-1, which has room for");
    sites.ok(EAST, "volume set large --provision thin");
    sites.wait(EAST, "pool stretch default", "the space is free", |pool| pool["replicas"] == 2);
    let mut guest = sites.guest(EAST);
    served(&mut guest, "stretched");
    sites.wait_protected(EAST);
    says(&sites.ok(EAST, "pool show default"), "(twice its smaller site)");
    says(&sites.fails(EAST, "host remove host-2"), "pool unstretch");

    sites.set_power([WEST], false);
    sites.wait_for_problem(EAST, "SITE_DOWN");
    says(&sites.ok(EAST, "what-if --lose host=host-1"), "loses its majority");
    let replace = "host replace host-2 --disks-lost";
    sites.wait(EAST, replace, "its gateway counts as down", |replaced| replaced["token"].is_string());
    let token = sites.ok(EAST, replace);
    sites.hosts[WEST] = Host::new();
    sites.set_power([WEST], true);
    sites.join(WEST, &token);
    sites.ok(WEST, &format!("osd create --disk {} --size 1GiB", sites.disk(WEST)));
    sites.start_osd(WEST);
    sites.wait_protected(EAST);

    sites.ok(EAST, &format!("osd create --disk {}2 --size 256MiB", sites.disk(EAST)));
    sites.hosts[EAST].start("osd-4");
    sites.on(EAST).wait_for(3, "osd", "up");
    let warnings = |line: &str| sites.on(EAST).cli.run(&words(line)).stderr;
    says(&warnings("osd place 4 --zone typo"), "the sites are host-1 and host-2");
    sites.wait(EAST, "health", "the zone is reported", |health| health.to_string().contains("HOST_MISPLACED"));
    sites.ok(EAST, "osd place 4 --zone host-1");
    sites.wait(EAST, "health", "the zone is right", |health| !health.to_string().contains("HOST_MISPLACED"));
    says(&sites.ok(EAST, "pool unstretch default --replicas 3"), "writes need 2");
    guest.finish().expect("every acknowledged write is there");
}

#[test]
fn the_other_site_and_the_witness_get_new_nodes_after_a_metadata_restore() {
    let Some(mut sites) = Sites::install(2, "init --hosts host-2 --witness tiebreaker") else { return };
    sites.ok(EAST, "pool create default --stretch");
    sites.wait_protected(EAST);
    let dir = sites.hosts[EAST].dir().to_owned();
    sites.ok(EAST, &format!("mds backup {dir}/state"));
    sites.hosts.iter_mut().for_each(|host| host.daemons.kill_all());
    for host in [EAST, WEST, WITNESS] {
        std::fs::remove_dir_all(sites.hosts[host].path("mds")).expect("ours");
    }
    for host in [EAST, WEST] {
        sites.ok(host, &format!("osd survey {} {dir}/{host}", sites.disk(host)));
    }
    sites.ok(EAST, &format!("mds restore {dir}/state --config {dir}/mds.toml --survey {dir}/{EAST} {dir}/{WEST}"));
    sites.start(EAST);
    sites.start_osd(WEST);
    sites.on(EAST).wait_for(2, "osd", "up");
    let stretched = sites.json(EAST, "pool stretch default --witness tiebreaker");
    sites.hosts[WEST].daemons.kill_all();
    for host in [WEST, WITNESS] {
        let join = format!("join {} --dir {}", token(&stretched, host), sites.hosts[host].dir());
        says(&sites.on(host).cli.run(&words(&join)).stderr, "join again to get a new node");
        std::fs::remove_file(sites.hosts[host].path("mds.toml")).expect("ours");
        sites.join(host, token(&stretched, host));
    }
    sites.wait_protected(EAST);
}
