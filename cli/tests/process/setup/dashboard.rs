//! The dashboard that `init --start` and `join --start` serve, used over HTTPS with curl.

use super::{Host, TIMEOUT, tokens};
use ashlar_api_daemon::openrc;
use ashlar_test_kit::{free_port, missing, run, wait_for_text, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::net::TcpListener;
use std::process::Command;

impl Host {
    fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.api.as_ref().expect("a host with a dashboard"))
    }

    /// Verifies the certificate and keeps cookies. Returns the body, or curl's error.
    fn curl(&self, path: &str, options: &[&str]) -> String {
        let mut curl = Command::new("curl");
        curl.args("-sSL --noproxy * --max-time 60 --cacert credentials/ca.crt -b cookies -c cookies".split(' '));
        let ran = run(curl.current_dir(self.cli.dir()).args(options).arg(self.url(path)));
        if ran.ok { ran.stdout } else { ran.stderr }
    }

    fn post(&self, path: &str, csrf_token: &str, body: &Value) -> Result<Value, String> {
        let (header, body) = (format!("X-CSRF-Token: {csrf_token}"), body.to_string());
        let text = self.curl(&format!("/admin/v1{path}"), &["-H", &header, "--json", &body]);
        serde_json::from_str(&text).ok().filter(|reply: &Value| reply["error"].is_null()).ok_or(text)
    }

    fn password(&self) -> String {
        openrc::password(&self.path("openrc")).expect("readable").expect("written")
    }

    /// Signs in and invites a host, which the API's own role may not do. This waits for an election.
    fn invite_in_dashboard(&self, password: &str, name: &str) {
        wait_until("the administrator cannot invite a host", TIMEOUT, || {
            let session = self.post("/session", "", &json!({"user": "admin", "password": password}))?;
            let csrf_token = session["csrf_token"].as_str().expect("a token");
            self.post("/hosts", csrf_token, &json!({"name": name})).map(drop)
        });
        assert!(self.column("host list", "name").as_array().expect("a list").contains(&json!(name)));
    }

    fn wait_for_mirror_endpoint(&self, is_expected: impl Fn(&str) -> bool) {
        wait_until("new peers get another address", TIMEOUT, || {
            let ran = run(&mut self.command("mirror peer token west --json"));
            let reply: Value = serde_json::from_str(&ran.stdout).map_err(|_| ran.stderr.clone())?;
            if reply["address"].as_str().is_some_and(&is_expected) { Ok(()) } else { Err(reply.to_string()) }
        });
    }
}

#[test]
fn the_dashboard_outlives_the_first_host() {
    if missing("the_dashboard_outlives_the_first_host", &["curl"]) {
        return;
    }
    let [h1, h2, h3] = ["127.0.0.31", "127.0.0.32", "127.0.0.33"].map(Host::at);
    let init = h1.init("--hosts h2,h3 --mds-nodes 3 --start");
    let (printed, password) = (h1.ok(&init), h1.password());
    assert!(printed.contains(&h1.url("/dashboard/")) && printed.contains("grep OS_PASSWORD"), "{printed}");
    assert!(!printed.contains(&password));
    assert_eq!(h1.json(&init)["started"], json!(["ashlar-mds", "ashlar-gateway", "ashlar-agent", "ashlar-api"]));
    for (host, token) in [&h2, &h3].into_iter().zip(tokens(&printed)) {
        assert_eq!(host.json(&host.join(&token))["dashboard"], host.url("/dashboard/"));
    }
    assert!(h2.curl("/", &["-H", "Accept: text/html,*/*;q=0.8"]).contains("app.js"));
    for client in [&[][..], &["-H", "Accept: application/json"], &["-H", "Accept: text/html, */*", "-A", "Java/17"]] {
        assert!(h2.curl("/", client).contains(&h2.url("/v3/")), "{client:?}");
    }
    let wait_for_status = |is_first_up: bool| {
        let hosts = [("h1", &h1, is_first_up), ("h2", &h2, true), ("h3", &h3, true)];
        let expected = json!(hosts.map(|(name, it, up)| json!({"host": name, "url": it.url("/dashboard/"), "up": up})));
        wait_until("status lists other dashboards", TIMEOUT, || {
            let listed = h2.json("status")["dashboards"].clone();
            if listed == expected { Ok(()) } else { Err(listed.to_string()) }
        });
    };
    wait_for_status(true);
    h2.wait_for_mirror_endpoint(|address| address == "127.0.0.31:7380");

    // The first host runs the schedules until another is given a repository.
    fs::create_dir(h3.path("backups")).expect("created");
    let config = format!("{}backup_folder = {:?}\n", h3.read("api.toml"), h3.path("backups"));
    fs::write(h3.path("api.toml"), config).expect("written");
    h3.ok("osd create --disk a --size 256MiB --start");
    h3.ok("pool create default --replicas 1");
    h3.ok("volume create db --size 16MiB");
    h3.ok("schedule create vault --backup --volumes db --every 1s --keep-last 1");
    wait_until("no scheduled backup is made", TIMEOUT, || {
        let listed = h3.json("backup list").to_string();
        if listed.contains("\"db\"") { Ok(()) } else { Err(h3.ok("schedule show vault")) }
    });

    h1.power_off();
    h2.invite_in_dashboard(&password, "h4");
    wait_for_status(false);
    assert!(h2.ok("status").contains(&h3.url("/dashboard/")));
    h2.wait_for_mirror_endpoint(|address| ["127.0.0.32:7380", "127.0.0.33:7380"].contains(&address));
    // The first host had the only copy of the password.
    h3.ok("identity restore-admin");
    h2.invite_in_dashboard(&h3.password(), "h5");
}

#[test]
fn an_older_host_gets_the_dashboard_and_scripts_can_still_configure_the_api() {
    if missing("an_older_host_gets_the_dashboard", &["curl"]) {
        return;
    }
    let mut host = Host { api: None, ..Host::at("127.0.0.34") };
    let (opted_out, path) = (host.init("--start"), host.path("api.toml"));
    let by_default = opted_out.replace("--no-dashboard", "");
    let save = |text: &str| fs::write(&path, text).expect("written");
    assert_eq!(host.json(&opted_out)["dashboard"], Value::Null);
    let released = host.read("api.toml").replace("https = true\n", "");

    let own = format!("{released}gateway = 'h1'\n");
    save(&own);
    assert_eq!(host.json(&by_default)["dashboard"], Value::Null);
    assert_eq!(host.read("api.toml"), own);

    save(&released);
    let taken = TcpListener::bind("127.0.0.34:8776").expect("a free port");
    assert_eq!(host.json(&by_default)["dashboard"], Value::Null);
    host.refuses(&format!("{by_default} --dashboard-listen 127.0.0.34"), "cannot listen on 127.0.0.34:8776");
    drop(taken);

    // The procedure of docs/guide/upgrade.md.
    let token = host.ok("host add h1 --roles api");
    let join = format!("join {token} --start --dir {}", host.cli.dir().display());
    assert_eq!(host.json(&join)["dashboard"], "https://127.0.0.34:8776/dashboard/");

    let [api, mirror] = [(); 2].map(|()| format!("127.0.0.34:{}", free_port()));
    host.refuses(&format!("{by_default} --dashboard-listen {api}"), "already sets listen");
    let (edited, running) = (host.read("api.toml").replace("127.0.0.34:8776", &api), host.cli.pid("api"));
    save("lisen = 1");
    wait_for_text(host.path("logs/ashlar-api"), "lisen", TIMEOUT);
    assert_eq!(host.cli.pid("api"), running);
    save(&format!("{edited}gateway = 'h1'\n[tls]\n[mirror]\nlisten = '{mirror}'\n"));
    host.api = Some(api);
    host.invite_in_dashboard(&host.password(), "h2");
    host.wait_for_mirror_endpoint(|address| address == mirror);
}
