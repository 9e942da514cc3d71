//! Two-factor authentication and `ashlar login`, as a user at a terminal meets them.

use super::client::{Client, NONE, PASSWORD, Site};
use ashlar_test_kit::{binary, run_ok, text};
use ashlar_volume_api::core::Time;
use ashlar_volume_api::core::identity::totp::Key;
use ashlar_volume_api::service::Service;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

/// Runs a script with `ashlar` on the PATH. `answer` turns the first line of its errors into its input.
/// Returns its output, or its other errors.
fn shell(site: &Site, script: &str, answer: impl FnOnce(&str) -> String) -> Result<String, String> {
    let binary = binary();
    let mut command = Command::new("/bin/sh");
    command.args(["-ec", script]).env_clear().current_dir(site.cluster.dir());
    command
        .env("PATH", binary.parent().expect("a directory"))
        .env("URL", format!("http://{}", site.openstack.instances[0]));
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("a shell");
    let mut errors = BufReader::new(child.stderr.take().expect("piped")).lines().map_while(Result::ok);
    let first = errors.next().unwrap_or_default();
    // A script that has failed reads nothing.
    let _ = child.stdin.take().expect("piped").write_all(answer(&first).as_bytes());
    let errors: Vec<String> = [first].into_iter().chain(errors).collect();
    let ran = child.wait_with_output().expect("it ends");
    if ran.status.success() { Ok(String::from_utf8_lossy(&ran.stdout).into_owned()) } else { Err(errors.join("\n")) }
}

/// Signs a terminal in with the password and a code, and then runs `rest`.
fn after_login(site: &Site, user: &str, code: &str, rest: &str) -> Result<String, String> {
    let login = format!("printf '{PASSWORD}\\n{code}\\n' | ashlar login $URL --user {user} > session.sh");
    shell(site, &format!("{login}; . ./session.sh; {rest}"), |_| String::new())
}

fn code(key: &Key, steps_ahead: i64) -> String {
    key.code_at(Time(Service::now().0 + steps_ahead * 30_000_000))
}

fn last_word(line: &str) -> &str {
    line.rsplit(' ').next().unwrap_or_default()
}

/// Returns the key and the recovery codes.
pub fn enrol(client: &Client, password: &str) -> (Key, Vec<String>) {
    let drawn = client.ok("POST /session/totp/key", NONE);
    let key = Key::try_from(text(&drawn["key"]).to_owned()).expect("base32");
    let form = |password: &str, code: &str| json!({"password": password, "key": drawn["key"], "code": code});
    client.refused("PUT /session/totp", form("wrong", &code(&key, 0)), "invalid");
    client.refused("PUT /session/totp", form(password, &code(&key, 10)), "invalid");
    let enabled = client.ok("PUT /session/totp", form(password, &code(&key, 0)));
    client.refused("PUT /session/totp", form(password, &code(&key, 1)), "conflict");
    (key, serde_json::from_value(enabled["recovery_codes"].clone()).expect("a list"))
}

#[test]
fn a_user_manages_the_second_factor_at_a_terminal() {
    let site = Site::up(&["--osds", "1"]);
    site.add_user("ann", "member", Some(&site.project("shop")));
    after_login(&site, "ann", "", "").expect("the password is enough");
    let mut key = String::new();
    let enabled = shell(&site, ". ./session.sh; ashlar totp enable", |shown| {
        key = last_word(shown).to_owned();
        format!("{PASSWORD}\n{}\n", code(&Key::try_from(key.clone()).expect(shown), 0))
    });
    let enabled = enabled.expect("enabled");
    let recovery: Vec<&str> = enabled.lines().skip(1).collect();
    assert_eq!(recovery.len(), 10, "{enabled}");

    let openrc = format!("OS_AUTH_URL=$URL/identity OS_USERNAME=ann OS_PASSWORD='{PASSWORD}' OS_PROJECT_NAME=shop");
    let refusal = shell(&site, &format!("{openrc} ashlar volume list --api"), |_| String::new());
    assert!(refusal.expect_err("no code").contains("Sign in with `ashlar login`"));
    let next = code(&Key::try_from(key.clone()).expect("base32"), 1);
    after_login(&site, "ann", &next, "ashlar volume create db --size 1GiB --api").expect("signed in");
    assert!(after_login(&site, "ann", &next, "").expect_err("a replay").contains("used already"));
    assert!(after_login(&site, "ann", recovery[0], "ashlar totp status").expect("signed in").ends_with("codes: 9\n"));
    after_login(&site, "ann", recovery[0], "").expect_err("a recovery code works once");

    let both = |code: &str, command: &str| format!("printf '{PASSWORD}\\n{code}\\n' | ashlar totp {command}");
    let renewed = after_login(&site, "ann", recovery[1], &both(recovery[2], "recovery-codes")).expect("renewed");
    let renewed: Vec<&str> = renewed.lines().skip(1).collect();
    let refusal = after_login(&site, "ann", renewed[0], &both(recovery[3], "disable"));
    assert!(refusal.expect_err("an old code").contains("code is wrong"));
    after_login(&site, "ann", renewed[1], &both(renewed[2], "disable")).expect("turned off");
    assert!(after_login(&site, "ann", "", "ashlar totp status").expect("signed in").contains("is off"));

    let bundle = site.cluster.dir().join("bundle.tar.gz");
    site.cluster.ok(&["support-bundle", bundle.to_str().expect("UTF-8")]);
    let everything =
        run_ok(Command::new("gzip").arg("-dc").arg(bundle)) + &site.cluster.ok(&["audit", "list", "--json"]);
    assert!(everything.contains("turned two-factor authentication off"));
    for secret in recovery.into_iter().chain(renewed).chain([key.as_str(), PASSWORD]) {
        assert!(!everything.contains(secret), "{secret}");
    }
}

#[test]
fn a_session_needs_the_code_and_the_operator_can_always_get_back_in() {
    let site = Site::up(&["--osds", "1"]);
    let (operator, anonymous) = (site.admin(), site.anonymous());
    let (key, _) = enrol(&operator, PASSWORD);
    let form = |password: &str, code: Value| json!({"user": "operator", "password": password, "code": code});
    let asked = anonymous.send("POST /session", form(PASSWORD, NONE));
    assert_eq!(
        (asked.status, text(&asked.body["error"]["code"]), asked.header("set-cookie")),
        (401, "code_required", None)
    );
    anonymous.refused("POST /session", form("wrong", NONE), "unauthenticated");
    let next = json!(code(&key, 1));
    anonymous.refused("POST /session", form("wrong", next.clone()), "unauthenticated");
    assert_eq!(anonymous.ok("POST /session", form(PASSWORD, next))["missing_authority"], NONE, "the authority stays");

    let users = operator.get("/users?search=operator");
    let reset = format!("DELETE /users/{}/totp", text(&users["items"][0]["id"]));
    operator.refused(&reset, NONE, "forbidden");
    site.user("guard", "security_administrator", None).refused(&reset, NONE, "forbidden");
    site.cluster.refuses(&["identity", "reset-totp", "nobody"], "no user");
    site.cluster.refuses(&["identity", "reset-totp", "guard"], "no second factor");
    site.cli("identity reset-totp operator");
    assert_eq!(anonymous.sign_in("operator").get("/session")["missing_authority"], NONE);

    let password = || {
        let openrc = site.cluster.read("openrc");
        openrc.lines().find_map(|line| line.strip_prefix("export OS_PASSWORD=")).expect("a password").to_owned()
    };
    enrol(&anonymous.sign_in_with("admin", &password()), &password());
    site.cli("identity restore-admin");
    assert_eq!(anonymous.sign_in_with("admin", &password()).get("/session/totp")["enabled"], false);
}

#[test]
fn an_approval_gives_one_token_to_the_terminal_that_shows_the_code() {
    let site = Site::up(&["--osds", "1"]);
    let (ann, anonymous) = (site.user("ann", "member", Some(&site.project("shop"))), site.anonymous());
    let poll = |number: u8| anonymous.send("POST /terminal-tokens", json!({"secret": format!("{number:032}")})).body;
    let approval = |number: u8| json!({"code": poll(number)["code"]});
    anonymous.refused("POST /terminal-tokens", json!({"secret": "short"}), "invalid");
    ann.ok("POST /session/terminals", approval(1));
    assert_eq!(poll(2)["token"], NONE);
    let terminal = anonymous.with("X-Auth-Token", text(&poll(1)["token"]));
    assert_eq!((&terminal.get("/session")["user"], &poll(1)["token"]), (&json!("ann"), &NONE));
    terminal.refused("POST /session/terminals", approval(2), "forbidden");

    ann.ok("POST /session/terminals", approval(3));
    ann.ok("DELETE /session", NONE);
    assert_eq!(poll(3)["error"]["code"], "unauthenticated");

    let unanswered = shell(&site, "ashlar login $URL --timeout 0", |_| String::new());
    assert!(unanswered.expect_err("nobody approves").contains("not approved"));
    let auditor = site.user("watcher", "auditor", None);
    let approve = |shown: &str| auditor.ok("POST /session/terminals", json!({"code": last_word(shown)})).to_string();
    let exports = shell(&site, "ashlar login $URL/dashboard/", approve).expect("approved");
    assert!(exports.ends_with("export OS_SYSTEM_SCOPE='all'\n"), "{exports}");
    let elsewhere = shell(&site, "ashlar login $URL --project shop", approve);
    assert!(elsewhere.expect_err("no role").contains("no role in a project \"shop\""));
}
