//! Notifications of a real cluster reach a real mail server and an HTTPS server.

use crate::admin_api::client::{NONE, Site};
use crate::support::advice;
use crate::support::receivers::{MAIL_PASSWORD, Receivers, mute_noise, wait_until_recorded};
use ashlar_test_kit::{Cluster, free_address, kill, run_ok, says, text, wait_until};
use serde_json::json;
use std::process::Command;
use std::time::Duration;

const MANUAL: &str = include_str!("../../../docs/guide/notifications.md");
const URL_SECRET: &str = "the-secret-in-the-url";
const TOKEN: &str = "the-token-of-the-webhook";

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Runs the first `sh` block under a heading of the manual, with some of its text replaced.
fn follow_manual(cluster: &Cluster, heading: &str, replacements: &[(&str, &str)]) {
    let section = MANUAL.split_once(&format!("\n## {heading}\n")).expect(heading).1;
    let block = section.split("```").nth(1).and_then(|block| block.strip_prefix("sh\n")).expect(heading);
    let block = replacements.iter().fold(block.replace("\\\n", ""), |block, (from, to)| {
        says(&block, from);
        block.replace(from, to)
    });
    block.lines().for_each(|line| drop(cluster.ok(&words(line.strip_prefix("ashlar ").expect("a command")))));
}

#[track_caller]
fn assert_no_secret(text: &str) {
    for secret in [MAIL_PASSWORD, URL_SECRET, TOKEN] {
        assert!(!text.contains(secret), "{secret} is in: {text}");
    }
}

fn assert_no_secret_is_shown(cluster: &Cluster) {
    let bundle = format!("{}/bundle.tar.gz", cluster.dir().display());
    cluster.ok(&["support-bundle", &bundle]);
    assert_no_secret(&run_ok(Command::new("tar").args(["-xzOf", &bundle])));
    assert_no_secret(&cluster.read("logs/api.log"));
    for line in ["notify list", "notify list --json", "audit list --json", "health --json", "events --json"] {
        assert_no_secret(&cluster.run(&words(line)).stdout);
    }
}

#[test]
fn a_wrong_address_certificate_or_secret_is_named_at_setup() {
    let Some(receivers) = Receivers::start("a_wrong_address_certificate_or_secret_is_named_at_setup") else { return };
    let cluster = Cluster::up(&["--osds", "1"]);
    let refused = |line: &str, cause: &str| {
        let error = cluster.fails(&words(line));
        says(&error, cause);
        assert_no_secret(&error);
    };
    let email = format!("notify add email ops {}", receivers.email_options());
    let [starttls, implicit, plain] = ["starttls", "implicit", "plain"].map(|server| receivers.address(server));
    let (password, ca) = (receivers.path("password"), format!("--ca-file {}", receivers.path("ca.pem")));
    let (nowhere, other_ca) = (free_address(), receivers.path("other-ca.pem"));
    for (from, to, cause) in [
        (&*starttls, nowhere.clone(), "Connection refused"),
        (&starttls, starttls.replace("127.0.0.1", "localhost"), "its certificate is not trusted (hostname mismatch)"),
        (&starttls, plain.clone(), "STARTTLS is not supported"),
        (&starttls, format!("{starttls} --tls implicit"), "try STARTTLS"),
        (&starttls, format!("{plain} --tls none"), "never sent without TLS"),
        (&ca, String::new(), "its certificate is not trusted"),
        (&ca, format!("--ca-file {other_ca}"), "its certificate is not trusted"),
        (&ca, format!("--ca-file {}", receivers.path("key.pem")), "private key"),
        (&password, receivers.file("wrong", TOKEN), "refuses the user name or the password"),
        (&password, MAIL_PASSWORD.to_owned(), "takes a path, not the password"),
        (&format!("--user ashlar --password-file {password}"), String::new(), "requires TLS or a user name"),
        ("ops@a.test", "ops@a.test --to nobody@a.test".to_owned(), "<nobody@a.test>: no such mailbox"),
        ("ops@a.test", "ops".to_owned(), "\"ops\" is not an email address"),
    ] {
        refused(&email.replace(from, &to), cause);
    }
    let webhook = |path: &str| {
        format!("notify add webhook chat --format slack {}", receivers.url_options(&format!("/{path}/{URL_SECRET}")))
    };
    refused(&webhook("403"), "replies 403 Forbidden; check the token");
    refused(&webhook("302"), "redirects are not followed");
    refused(&webhook("400"), "no route for /400/***");
    refused(&webhook("page"), "is not that of a webhook");
    refused(&webhook("chat").replace(&ca, ""), "is not trusted");
    refused(&format!("notify add heartbeat beat {}", receivers.url_options("/404")), "replies 404 Not Found");
    assert_eq!((cluster.json(&["notify", "list"]), receivers.received("mail").len()), (json!([]), 0));

    cluster.ok(&words(&email.replace(&starttls, &format!("{implicit} --tls implicit"))));
    refused(&email, "already exists");
    refused(&(email.replace(&starttls, &nowhere) + " --replace"), "was not saved");
    says(&cluster.ok(&["notify", "list"]), &implicit);
    cluster.ok(&words(&format!(
        "notify add email ops --replace --server {plain} --tls none --from a@a.test --to b@a.test"
    )));
    assert_eq!(receivers.received("mail").len(), 2);
    assert_no_secret_is_shown(&cluster);
    cluster.ok(&["notify", "remove", "ops"]);
    refused("notify test ops", "does not exist");

    kill(cluster.pid("api").expect("it runs"));
    advice::problem(&cluster, "API_DOWN", "");
    refused(&email, "no API instance is running");
}

#[test]
fn a_problem_and_its_all_clear_arrive_and_a_failing_target_is_reported() {
    let test = "a_problem_and_its_all_clear_arrive_and_a_failing_target_is_reported";
    let Some(receivers) = Receivers::start(test) else { return };
    let cluster = Cluster::up(&[]);
    mute_noise(&cluster);
    let trust = format!("{} --ca-file {}", receivers.path("password"), receivers.path("ca.pem"));
    let server = format!("{} --delay 5s", receivers.address("starttls"));
    follow_manual(&cluster, "Sending email", &[("mail.example.org", &server), ("smtp-password", &trust)]);
    let url = receivers.url_options(&format!("/hook/{URL_SECRET}")) + " --delay 5s --label prod";
    let url = format!("{url} --token-file {}", receivers.file("token", TOKEN));
    follow_manual(&cluster, "Chat and push services", &[("--format slack --url-file slack-url", &url)]);
    let url = receivers.url_options(&format!("/beat/{URL_SECRET}")) + " --every 5s";
    follow_manual(&cluster, "When the whole cluster is down", &[("--url-file ping-url", &url)]);
    let sent = receivers.wait_for("hook", "test of notifications");
    assert_eq!(sent["headers"]["authorization"], format!("Bearer {TOKEN}"));

    cluster.ok(&["health", "mute", "GATEWAY_DOWN"]);
    kill(cluster.pid("gateway").expect("it runs"));
    let refusal = receivers.file("refuse-mail", "");
    cluster.ok(&["osd", "kill", "2"]);
    let (posted, problem) = (receivers.wait_for("hook", "OSD_DOWN"), advice::problem(&cluster, "OSD_DOWN", "osd.2"));
    assert_eq!(posted["body"]["problems"][0]["command"], problem["command"]);
    says(text(&posted["body"]["title"]), "[prod] warning: osd.2");

    // The target that works tells of the one that does not.
    says(&receivers.wait_for("hook", "NOTIFICATION_FAILING").to_string(), "452 4.3.1 the queue is full");
    let failing = advice::problem(&cluster, "NOTIFICATION_FAILING", "ops");
    says(&cluster.ok(&["notify", "list"]), "ops has been failing since");
    assert_no_secret_is_shown(&cluster);
    std::fs::remove_file(refusal).expect("ours");
    advice::follow(&cluster, &failing, "notify test");
    let mail = receivers.wait_for("mail", "OSD_DOWN osd.2 (warning)");
    assert_eq!(mail["recipients"], json!(["ops@example.org"]));
    ["Effect: ", "What to do: ", text(&problem["command"])].iter().for_each(|part| says(text(&mail["body"]), part));

    cluster.ok(&["osd", "start", "2"]);
    says(text(&receivers.wait_for("mail", "all clear")["body"]), "Ended: OSD_DOWN osd.2");
    assert_eq!(receivers.wait_for("hook", "all clear")["body"]["open"], 0);
    wait_until_recorded(&cluster, 0);
    let all = json!([receivers.received("mail"), receivers.received("hook")]).to_string();
    assert!(!all.contains("GATEWAY_DOWN"), "a muted problem was sent: {all}");
    says(&cluster.run(&["health", "--json"]).stdout, "GATEWAY_DOWN");
    wait_until("the heartbeat is not repeated", Duration::from_secs(90), || {
        let pings = receivers.received("beat");
        if pings.len() > 2 && pings.iter().all(|it| it["method"] == "GET") {
            Ok(())
        } else {
            Err(json!(pings).to_string())
        }
    });
}

#[test]
fn an_administrator_sets_up_every_format_through_the_api() {
    let Some(receivers) = Receivers::start("an_administrator_sets_up_every_format_through_the_api") else { return };
    let site = Site::up(&["--osds", "1"]);
    let (admin, auditor) = (site.admin(), site.user("watcher", "auditor", None));
    let ca = std::fs::read_to_string(receivers.path("ca.pem")).expect("ours");
    let (label, server) = ("<b>\"Zürich\" & *co*</b>", receivers.address("https"));
    let add = |name: &str, channel| {
        let reply =
            admin.ok("POST /notification-targets", json!({"name": name, "label": label, "ca": ca, "channel": channel}));
        assert_no_secret(&reply.to_string());
    };
    for (format, end, more, pointer, shown) in [
        ("json", "", json!({}), "/label", label),
        ("slack", "", json!({}), "/text", "&lt;b&gt;\"Zürich\" &amp; *co*"),
        ("mattermost", "", json!({}), "/text", "&amp; \\*co\\*"),
        ("teams", "", json!({}), "/attachments/0/content/body/0/inlines/0/text", label),
        ("discord", "", json!({}), "/embeds/0/title", "\\*co\\*"),
        ("telegram", "/sendMessage", json!({"chat": "-100"}), "/text", label),
        ("ntfy", "", json!({}), "/title", label),
        ("gotify", "/message", json!({"token": TOKEN}), "/title", label),
    ] {
        let login = if format == "ntfy" { format!("me:{TOKEN}@") } else { String::new() };
        let mut webhook = more;
        webhook["format"] = json!(format);
        webhook["url"] = json!(format!("https://{login}{server}/{format}/{URL_SECRET}{end}"));
        add(format, json!({"webhook": webhook}));
        says(text(receivers.received(format)[0]["body"].pointer(pointer).expect(pointer)), shown);
    }
    let (ntfy, gotify) = (&receivers.received("ntfy")[0], &receivers.received("gotify")[0]);
    assert_eq!((text(&ntfy["path"]), text(&ntfy["body"]["topic"])), ("/ntfy/", URL_SECRET));
    says(text(&ntfy["headers"]["authorization"]), "Basic bWU6");
    assert_eq!(gotify["headers"]["x-gotify-key"], TOKEN);

    let (server, to) = (receivers.address("starttls"), ["Zoë <ops@a.test>"]);
    add(
        "mail",
        json!({"email": {"server": server, "user": "ashlar", "password": MAIL_PASSWORD, "from": "a@a.test", "to": to}}),
    );
    assert_eq!(receivers.received("mail")[0]["headers"]["subject"], format!("[{label}] test of notifications"));
    admin.ok("POST /notification-targets/mail/test", NONE);
    assert_eq!(receivers.received("mail").len(), 2);

    let listed = auditor.get("/notification-targets");
    assert_eq!(listed.as_array().map(Vec::len), Some(9));
    assert_no_secret(&format!("{listed} {}", auditor.get("/audit")));
    says(&site.cluster.ok(&["audit", "list"]), "Saved notification target mail.");
    admin.ok("DELETE /notification-targets/mail", NONE);
    admin.refused("POST /notification-targets/mail/test", NONE, "not_found");
}
