//! Three hosts, each with a metadata node, an OSD and an API instance, report their failures by email.

use super::{Host, PATIENCE};
use crate::support::receivers::{Receivers, mute_noise, wait_until_recorded};
use ashlar_test_kit::{free_address, says, wait_until};

fn install() -> [Host; 3] {
    let (h1, _) = Host::first();
    let [h2, h3] = ["h2", "h3"].map(|name| h1.invite(name, "mds,admin,osd,api"));
    let mut hosts = [h1, h2, h3];
    for (id, host) in (1..).zip(&mut hosts) {
        if id > 1 {
            host.cli.ok_line(&format!("mds add {id} {}", free_address()));
            host.start("mds");
        }
        host.wait_for(id, "mds", "heard");
        host.create_osd();
        host.start(&format!("osd-{id}"));
        let (path, address) = (host.path("api.toml"), free_address());
        let config = std::fs::read_to_string(&path).expect("written");
        let config = config.lines().filter(|line| !line.starts_with("listen") && !line.contains("_listen"));
        std::fs::write(path, format!("listen = \"{address}\"\n{}\n", Vec::from_iter(config).join("\n"))).expect("ours");
        host.start("api");
        host.wait_for_log("api", "serving the volume API");
    }
    hosts[0].wait_for(3, "mds", "votes");
    hosts[0].wait_for(3, "osd", "up");
    hosts[0].cli.ok_line("pool create default --replicas 3");
    mute_noise(&hosts[0].cli);
    wait_until("the cluster is not healthy", 2 * PATIENCE, || {
        let ran = hosts[0].cli.run(&["health"]);
        if ran.ok { Ok(()) } else { Err(ran.stdout) }
    });
    hosts
}

/// Returns the index of the host whose API instance wrote `text`.
fn sender_of(text: &str) -> usize {
    (0..3).find(|at| text.contains(&format!("API at h{}:", at + 1))).expect(text)
}

/// The subjects of all messages after the test, without the cluster's label.
fn subjects(receivers: &Receivers) -> Vec<String> {
    let subject = |mail: &serde_json::Value| mail["headers"]["subject"].as_str().expect("text").replace("[prod] ", "");
    receivers.received("mail")[1..].iter().map(subject).collect()
}

#[test]
fn a_dead_host_and_a_lost_quorum_each_give_one_message_and_one_all_clear() {
    let test = "a_dead_host_and_a_lost_quorum_each_give_one_message_and_one_all_clear";
    let Some(receivers) = Receivers::start(test) else { return };
    let mut hosts = install();
    let added =
        hosts[0].cli.ok_line(&format!("notify add email ops --label prod --delay 15s {}", receivers.email_options()));
    // The senders that this test kills are not its subject.
    hosts[0].cli.ok_line("health mute API_DOWN");

    // The host that dies has the duty.
    let dead = sender_of(&added);
    let (name, osd, other) = (format!("h{}", dead + 1), format!("osd-{}", dead + 1), (dead + 1) % 3);
    hosts[dead].daemons.kill_all();
    let mail = receivers.wait_for("mail", &format!("HOST_DOWN {name}"));
    let body = mail["body"].as_str().expect("text");
    says(body, &format!("What to do: run `ashlar doctor` on {name}"));
    wait_until_recorded(&hosts[other].cli, 1);
    let sender = sender_of(body);
    hosts[sender].daemons.kill("api");
    ["mds", &osd, "api"].iter().for_each(|daemon| hosts[dead].start(daemon));
    let all_clear = receivers.wait_for("mail", "all clear");
    assert_ne!(sender_of(all_clear["body"].as_str().expect("text")), sender);
    wait_until_recorded(&hosts[other].cli, 0);
    let seen = subjects(&receivers);
    assert_eq!(seen.len(), 2, "{seen:#?}");
    says(&seen[0], &format!("warning: host {name} is down"));
    assert_eq!(seen[1], format!("all clear: HOST_DOWN {name} ended"));

    // Two instances run, and only the file of the one that reports the outage remembers that.
    hosts[1..].iter_mut().for_each(|host| host.daemons.kill("mds"));
    let mail = receivers.wait_for("mail", "MDS_NO_LEADER");
    let body = mail["body"].as_str().expect("text");
    says(body, "What to do: bring back a majority of the metadata nodes");
    let reporter = sender_of(body);
    let standby = 3 - sender - reporter;
    assert!(reporter < standby, "the first by name reports an outage: {body}");
    // The standby has had a round of its own by the time that a command has given up on the leader twice.
    (0..2).for_each(|_| says(&hosts[standby].cli.fails(&["notify", "list"]), "metadata"));
    [standby, reporter].iter().for_each(|at| hosts[*at].daemons.kill("api"));
    hosts[1..].iter_mut().for_each(|host| host.start("mds"));
    hosts.iter_mut().for_each(|host| host.start("api"));
    receivers.wait_for("mail", "all clear: MDS_NO_LEADER");
    wait_until_recorded(&hosts[0].cli, 0);
    let seen = subjects(&receivers);
    assert_eq!(seen.len(), 4, "{seen:#?}");
    says(&seen[2], "error: no metadata leader answers");
}
