//! Follows docs/guide/sites.md in network namespaces, with a guest in each site that verifies every sector.
//! Pauses are printed but not asserted, because they depend on the load of the machine.

mod existing;
mod sealing;

use super::Host;
use crate::metrics;
use ashlar_test_kit::hosts::Host::{Gateway, Storage};
use ashlar_test_kit::hosts::{Guest, Load, Network};
use ashlar_test_kit::{says, skipped, wait_until, words};
use serde_json::Value;
use std::time::Duration;

const MANUAL: &str = include_str!("../../../../docs/guide/sites.md");
const TIMEOUT: Duration = Duration::from_secs(180);
/// So many requests meet nearly every PG.
const REQUESTS: u64 = 200;
const NAMES: [&str; 5] = ["host-1", "host-2", "host-3", "host-4", "tiebreaker"];
const MACHINES: [ashlar_test_kit::hosts::Host; 5] = [Storage(1), Storage(2), Gateway(1), Gateway(2), Storage(3)];
const WITNESS: usize = 4;
/// A site has the index of its first host, which runs its guest, and also every second host after that.
const EAST: usize = 0;
const WEST: usize = 1;

/// Returns a command of the manual without `--start`, with its placeholders filled in.
fn documented(command: &str, values: &[&str]) -> String {
    says(MANUAL, &format!("ashlar {command}"));
    let mut values = values.iter().copied();
    let words = command
        .split(' ')
        .filter(|word| *word != "--start")
        .map(|word| if word.chars().all(|c| c.is_ascii_uppercase()) { values.next().expect("a value") } else { word });
    words.collect::<Vec<_>>().join(" ")
}

struct Sites {
    hosts: [Host; 5],
    storage_hosts: usize,
    zones: [&'static str; 2],
    sockets: tempfile::TempDir,
    network: Network,
}

impl Sites {
    /// Two hosts get no zones.
    fn install(storage_hosts: usize, init: &str) -> Option<Sites> {
        let network = Network::new().inspect_err(|error| skipped("hosts::sites", &error.to_string())).ok()?;
        let zones = if storage_hosts == 2 { [NAMES[EAST], NAMES[WEST]] } else { ["east", "west"] };
        let (hosts, sockets) = (NAMES.map(|_| Host::new()), tempfile::tempdir().expect("a directory"));
        let mut sites = Sites { hosts, storage_hosts, zones, sockets, network };
        let founded = sites.json(EAST, &format!("{init} --name host-1 --dir {}", sites.hosts[EAST].dir()));
        sites.start(EAST);
        for invited in founded["hosts"].as_array().expect("a list") {
            let host = NAMES.iter().position(|name| invited["name"] == *name).expect("one of ours");
            sites.join(host, invited["token"].as_str().expect("a token"));
        }
        for host in 0..storage_hosts {
            sites.ok(host, &format!("osd create --disk {} --size 1GiB", sites.disk(host)));
            sites.start_osd(host);
        }
        sites.on(EAST).wait_for(storage_hosts, "osd", "up");
        sites.ok(EAST, "health mute DAEMON_CRASHING --for 1d");
        Some(sites)
    }

    fn join(&mut self, host: usize, token: &str) {
        let command = match host {
            WITNESS => "join TOKEN --witness --start".to_owned(),
            _ if self.storage_hosts == 2 => "join TOKEN --start".to_owned(),
            _ => format!("join TOKEN --zone {} --start", self.zones[host % 2]),
        };
        self.ok(host, &format!("{} --dir {}", documented(&command, &[token.trim()]), self.hosts[host].dir()));
        self.start(host);
    }

    fn disk(&self, host: usize) -> String {
        format!("{}/disk", self.hosts[host].dir())
    }

    /// Moves this thread, and so the processes that it starts, to the host.
    fn on(&self, host: usize) -> &Host {
        self.network.enter_host(MACHINES[host]).expect("our own namespace");
        &self.hosts[host]
    }

    fn ok(&self, host: usize, line: &str) -> String {
        self.on(host).cli.ok_line(line)
    }

    fn fails(&self, host: usize, line: &str) -> String {
        self.on(host).cli.fails(&words(line))
    }

    fn json(&self, host: usize, line: &str) -> Value {
        self.on(host).cli.json_line(line)
    }

    fn wait(&self, host: usize, line: &str, what: &str, holds: impl Fn(&Value) -> bool) {
        wait_until(what, TIMEOUT, || {
            let ran = self.on(host).cli.run(&words(&format!("{line} --json")));
            let is_met = serde_json::from_str(&ran.stdout).is_ok_and(|answer: Value| holds(&answer));
            if is_met { Ok(()) } else { Err(ran.stdout + &ran.stderr) }
        });
    }

    fn wait_for_problem(&self, host: usize, code: &str) {
        self.wait(host, "health", code, |health| health["problems"][0]["code"] == code);
        self.wait_for_metric(host, "health_check", code, 1.0);
    }

    /// Also waits for the series that the alert rules use. The site must have the leader.
    fn wait_for_warning(&self, site: usize, code: &str, cause: &str) {
        let is_it = |it: &Value| it["code"] == code && it["what"].as_str().is_some_and(|what| what.contains(cause));
        self.wait(site, "health", cause, |health| {
            health["problems"].as_array().is_some_and(|all| all.iter().any(is_it))
        });
        self.wait_for_metric(site, "health_check", code, 1.0);
    }

    /// Waits until the leader, which is in this site, has a series with this label value.
    fn wait_for_metric(&self, site: usize, family: &str, label: &str, value: f64) {
        let (family, label) = (format!("ashlar_{family}{{"), format!("=\"{label}\""));
        wait_until(&family, TIMEOUT, || {
            let pages = self.members(site).filter_map(|host| {
                self.on(host);
                metrics::scrape("127.0.0.1:9747").ok()
            });
            let found = Vec::from_iter(pages.flatten().filter(|(series, _)| series.starts_with(&family)));
            let is_met = found.iter().any(|(series, now)| series.contains(&label) && *now == value);
            if is_met { Ok(()) } else { Err(format!("{label} {value}: {found:?}")) }
        });
    }

    /// Waits until either site may fail, and the preferred one has the metadata leader.
    fn wait_protected(&self, preferred: usize) {
        self.wait(preferred, "status", "both sites are complete", |status| {
            let leads = |host: usize| status["mds_leader"] == format!("{}:7400", MACHINES[host].ip());
            let is_safe = |site: usize| status["sites"]["sites"][site]["if_lost"]["survives"] == true;
            status["healthy"] == true && is_safe(0) && is_safe(1) && self.members(preferred).any(leads)
        });
    }

    fn start(&mut self, host: usize) {
        for daemon in ["mds", "gateway"] {
            if self.on(host).path(&format!("{daemon}.toml")).exists() {
                self.hosts[host].start(daemon);
            }
        }
        self.start_osd(host);
    }

    fn start_osd(&mut self, host: usize) {
        for file in self.on(host).cli.dir().read_dir().expect("ours").flatten() {
            let name = file.file_name().to_string_lossy().into_owned();
            if let Some(daemon) = name.strip_suffix(".toml").filter(|name| name.starts_with("osd-")) {
                self.hosts[host].start(daemon);
            }
        }
    }

    fn members(&self, site: usize) -> impl Iterator<Item = usize> + use<> {
        (site..self.storage_hosts).step_by(2)
    }

    /// The cable goes first, so that no peer sees a connection close.
    fn set_power(&mut self, hosts: impl IntoIterator<Item = usize>, is_on: bool) {
        let hosts = Vec::from_iter(hosts);
        hosts.iter().for_each(|host| self.network.set_link(MACHINES[*host], is_on).expect("our own link"));
        for host in hosts {
            if is_on { self.start(host) } else { self.hosts[host].daemons.kill_all() }
        }
    }

    fn cut(&self, from: usize, to: usize) {
        let [from, to] = [from, to].map(|site| Vec::from_iter(self.members(site).map(|host| MACHINES[host])));
        self.network.cut(&from, &to).expect("our own firewall");
    }

    fn guest(&self, site: usize) -> Guest {
        let volume = format!("guest-{site}");
        self.ok(site, &format!("volume create {volume} --size {}", Guest::VOLUME_BYTES));
        self.attach(site, site);
        Guest::connect(self.sockets.path().join(&volume), volume, site as u64 + 1, Load::Mixed)
    }

    /// The guest's next connection goes to this site.
    fn attach(&self, guest: usize, site: usize) {
        let volume = format!("guest-{guest}");
        self.ok(site, &documented("volume attach NAME --gateway HOST --force", &[&volume, NAMES[site]]));
        // The guest stands for one that is started anew, but is a thread of a process that this gateway may have fenced.
        let config = format!("{}/gateway.toml", self.hosts[site].dir());
        self.wait(site, &format!("gateway readmit {volume} --config {config}"), "the gateway answers", |it| {
            it["guests"].is_u64()
        });
        let link = self.sockets.path().join("new");
        std::os::unix::fs::symlink(self.hosts[site].path("nbd.sock"), &link).expect("ours");
        std::fs::rename(link, self.sockets.path().join(volume)).expect("ours");
    }
}

#[track_caller]
fn served(guest: &mut Guest, when: &str) {
    guest.wait_for(REQUESTS).expect(when);
    eprintln!("{when}: the longest request took {} ms", guest.take_latencies().max() / 1000);
}

fn survive_each_failure(sites: &mut Sites, guests: &mut [Guest; 2]) {
    for (winner, loser) in [(WEST, EAST), (EAST, WEST)] {
        sites.ok(winner, &documented("site prefer west", &[]).replace("west", sites.zones[winner]));
        sites.wait_protected(winner);
        sites.cut(loser, winner);
        if winner == WEST {
            sites.cut(winner, loser);
        }
        served(&mut guests[winner], "link cut");
        guests[loser].take_latencies();
        sites.wait_for_problem(winner, "SITE_DOWN");
        served(&mut guests[winner], "link still cut");
        assert_eq!(guests[loser].take_latencies().count(), 0, "the losing site serves nothing");
        sites.network.heal().expect("our own firewall");
        served(&mut guests[loser], "link restored");
    }

    sites.wait_protected(EAST);
    for (family, label) in
        [("site_preferred", EAST), ("site_loss_survivable", EAST), ("site_up", WEST), ("site_in_sync", WEST)]
    {
        sites.wait_for_metric(EAST, family, sites.zones[label], 1.0);
    }
    sites.set_power([WITNESS], false);
    sites.wait_for_problem(EAST, "WITNESS_DOWN");
    guests.iter_mut().for_each(|guest| served(guest, "witness lost"));
    says(&sites.ok(EAST, &documented("site status", &[])), "loses its majority");
    let witness = sites.json(EAST, "site status")["witnesses"][0]["node"].clone();
    sites.wait_for_metric(EAST, "witness_up", witness.as_str().expect("a name"), 0.0);
    sites.set_power([WITNESS], true);

    // Both guests are in the east when it fails.
    for (lost, survivor, moving) in [(WEST, EAST, &[WEST][..]), (EAST, WEST, &[EAST, WEST][..])] {
        sites.wait_protected(EAST);
        moving.iter().for_each(|guest| guests[*guest].expect_disconnect());
        sites.set_power(sites.members(lost), false);
        sites.wait_for_problem(survivor, "SITE_DOWN");
        moving.iter().for_each(|guest| sites.attach(*guest, survivor));
        guests.iter_mut().for_each(|guest| served(guest, "site lost"));
        for (family, site) in [("site_up", lost), ("site_in_sync", lost), ("site_loss_survivable", survivor)] {
            sites.wait_for_metric(survivor, family, sites.zones[site], 0.0);
        }
        sites.wait(survivor, "health", "the site is behind", |health| health.to_string().contains("SITE_BEHIND"));
        let second = documented("what-if --lose east", &[]).replace("east", sites.zones[survivor]);
        says(&sites.ok(survivor, &second), "no complete copy is left of pool default");
        sites.set_power(sites.members(lost), true);
    }
    sites.wait_protected(EAST);
}

fn finish(guests: [Guest; 2]) {
    guests.into_iter().for_each(|guest| guest.finish().expect("every acknowledged write is there"));
}

#[test]
fn two_hosts_survive_the_loss_of_either_or_of_the_link_or_the_witness() {
    let init = documented("init --hosts host-2 --witness tiebreaker --start", &[]);
    let Some(mut sites) = Sites::install(2, &init) else { return };
    says(&sites.fails(EAST, "pool create default --stretch --copies 2"), "2 separate drives");
    says(&sites.ok(EAST, &documented("pool create default --stretch", &[])), "1+1 copies");
    sites.wait_protected(EAST);
    says(&sites.fails(EAST, "site place tiebreaker host-1"), "is a witness");
    says(&sites.fails(WEST, "site takeover --accept-data-loss"), "has a leader");
    for (hosts, is_kept) in [("host-2", true), ("tiebreaker", true), ("host-2 --lose host=tiebreaker", false)] {
        assert_eq!(sites.json(EAST, &format!("what-if --lose host={hosts}"))["metadata_majority"], is_kept);
    }
    let mut guests = [EAST, WEST].map(|site| sites.guest(site));
    survive_each_failure(&mut sites, &mut guests);
    finish(guests);

    // Only the witness can tell the west that the east lives.
    sites.cut(EAST, WEST);
    sites.cut(WEST, EAST);
    sites.hosts[WEST].daemons.kill_all();
    sites.wait_for_problem(EAST, "SITE_DOWN");
    sites.wait(WEST, "health", "the witness names its leader", |health| health.to_string().contains("as its leader"));
    says(&sites.fails(WEST, "site takeover --accept-data-loss"), "follows a leader");
}

#[test]
fn a_pool_in_use_is_stretched_survives_each_failure_and_is_unstretched() {
    let init = "init --hosts host-2,host-3,host-4 --witness tiebreaker --mds-nodes 5 --zone east --start";
    let Some(mut sites) = Sites::install(4, &documented(init, &[])) else { return };
    sites.ok(EAST, "pool create default --replicas 2 --zone east --encrypt");
    let mut guests = [EAST, WEST].map(|site| sites.guest(site));
    says(&sites.ok(EAST, &documented("pool stretch default --zones east,west", &[])), "2+2 copies");
    survive_each_failure(&mut sites, &mut guests);
    sites.ok(EAST, &documented("pool unstretch default --zone east --replicas 2", &[]));
    sites.wait(EAST, "balance", "the copies have left the west", |balance| balance["planned"]["copies"] == 0);
    says(&sites.fails(EAST, "pool unstretch default"), "is not stretched");
    finish(guests);
}

#[test]
fn after_a_takeover_the_other_site_keeps_its_writes_and_rejoins_empty() {
    let init = "init --hosts host-2,host-3,host-4 --mds-nodes 3 --zone east";
    let Some(mut sites) = Sites::install(4, init) else { return };
    sites.on(EAST).wait_for(3, "mds", "votes");
    says(&sites.on(EAST).cli.run(&words("pool create default --stretch")).stderr, "there is no witness");
    let [mut east, mut west] = [EAST, WEST].map(|site| sites.guest(site));
    sites.wait(EAST, "status", "all copies are in sync", |status| status["pgs"]["active"] == status["pgs"]["total"]);
    served(&mut west, "before the cut");

    // The worst case: the east has the majority, and keeps running.
    sites.cut(EAST, WEST);
    sites.cut(WEST, EAST);
    served(&mut east, "link cut");
    says(&sites.fails(WEST, "site takeover"), "daemon is running");
    west.expect_disconnect();
    sites.members(WEST).for_each(|host| sites.hosts[host].daemons.kill_all());
    let (file, node) = (format!("{}/takeover", sites.hosts[3].dir()), format!("{}:7400", MACHINES[WEST].ip()));
    sites.ok(3, &documented("site prepare-takeover FILE --mds ADDRESS", &[&file, &node]));
    let risks = sites.on(WEST).cli.run(&words(&documented("site takeover --with FILE", &[&file])));
    says(&risks.stdout, "host host-1 is revoked");
    says(&risks.stderr, "nothing was changed");
    sites.ok(WEST, &documented("site takeover --with FILE --accept-data-loss", &[&file]));
    sites.network.heal().expect("our own firewall");
    sites.set_power(sites.members(WEST), true);
    served(&mut west, "taken over");

    // A restart makes the east try every node that it knows.
    east.expect_disconnect();
    sites.set_power(sites.members(EAST), false);
    sites.set_power(sites.members(EAST), true);
    for (site, guest) in [(EAST, &mut east), (WEST, &mut west)] {
        served(guest, "both halves run");
        sites.on(site).wait_for(2, "osd", "up");
        sites.ok(site, "volume create on-both-sides --size 1MiB");
    }
    east.finish().expect("the east has kept its writes");
    sites.ok(EAST, "volume detach guest-0");
    let image = format!("{}/saved.qcow2", sites.hosts[EAST].dir());
    sites.ok(EAST, &documented("volume export NAME FILE", &["guest-0", &image]));

    sites.attach(EAST, WEST);
    sites.members(EAST).for_each(|host| sites.hosts[host].daemons.kill_all());
    let token = sites.ok(WEST, &documented("host add tiebreaker --witness", &[]));
    sites.join(WITNESS, &token);
    for host in sites.members(EAST) {
        let token = sites.ok(WEST, &documented("host replace HOST --disks-lost", &[NAMES[host]]));
        says(
            &sites.fails(host, &format!("join {} --dir {}", token.trim(), sites.hosts[host].dir())),
            "empty directory",
        );
        let old = std::mem::replace(&mut sites.hosts[host], Host::new());
        std::fs::rename(old.path("disk"), sites.disk(host)).expect("ours");
        sites.join(host, &token);
        sites.ok(host, &documented("osd create --disk DISK --wipe --start", &[&sites.disk(host)]));
        sites.start_osd(host);
    }
    sites.wait_protected(EAST);
    west.finish().expect("the west has kept its writes");
}
