//! A cluster with users, and a client that behaves like the dashboard.

use ashlar_test_kit::rest::ask;
use ashlar_test_kit::{Cluster, Project, text, wait_until};
use serde_json::{Value, json};
use std::time::Duration;

pub const GIB: u64 = 1 << 30;
pub const PASSWORD: &str = "a password for tests";
pub const NONE: Value = Value::Null;
const TIMEOUT: Duration = Duration::from_secs(90);

pub struct Site {
    pub cluster: Cluster,
    /// The first administrator at the OpenStack APIs.
    pub openstack: Project,
}

impl Site {
    pub fn up(options: &[&str]) -> Site {
        Site::up_in(Cluster::with_ports(), options)
    }

    pub fn up_in(cluster: Cluster, options: &[&str]) -> Site {
        cluster.up_again(options);
        Site { openstack: Project::of(&cluster), cluster }
    }

    pub fn cli(&self, line: &str) -> Value {
        self.cluster.json_line(line)
    }

    pub fn anonymous(&self) -> Client {
        Client::new(&self.openstack.instances[0])
    }

    pub fn admin(&self) -> Client {
        self.authorize("operator");
        self.user("operator", "admin", None)
    }

    /// Gives a user cluster authority with [`PASSWORD`].
    pub fn authorize(&self, user: &str) {
        let file = self.cluster.dir().join("password");
        std::fs::write(&file, format!("{PASSWORD}\n")).expect("writable");
        let mut command = self.cluster.command(&["identity", "authorize", user]);
        let ran = command.stdin(std::fs::File::open(file).expect("readable")).output().expect("the binary is built");
        assert!(ran.status.success(), "{ran:?}");
    }

    /// Creates a project and returns its id.
    pub fn project(&self, name: &str) -> String {
        let body = json!({"project": {"name": name, "domain_id": "default"}});
        text(&self.openstack.expect(0, "POST /identity/v3/projects", &body)["project"]["id"]).to_owned()
    }

    /// Creates a user with a role in a project, or else in the system. Returns the user's id.
    pub fn add_user(&self, name: &str, role: &str, project: Option<&str>) -> String {
        let body = json!({"user": {"name": name, "domain_id": "default", "password": PASSWORD}});
        let user = self.openstack.expect(0, "POST /identity/v3/users", &body);
        let roles = self.openstack.expect(0, &format!("GET /identity/v3/roles?name={role}"), &NONE);
        let (user, role) = (text(&user["user"]["id"]), text(&roles["roles"][0]["id"]));
        let scope = project.map_or("system".to_owned(), |id| format!("projects/{id}"));
        self.openstack.expect(0, &format!("PUT /identity/v3/{scope}/users/{user}/roles/{role}"), &NONE);
        user.to_owned()
    }

    pub fn user(&self, name: &str, role: &str, project: Option<&str>) -> Client {
        self.add_user(name, role, project);
        self.anonymous().sign_in(name)
    }

    /// Returns a script's client, with a token from the identity service.
    pub fn script(&self, auth: Value) -> Client {
        let reply = self.anonymous().raw("POST /identity/v3/auth/tokens", &json!({"auth": auth}).to_string());
        self.anonymous().with("X-Auth-Token", reply.header("x-subject-token").expect("a token"))
    }
}

#[derive(Clone)]
pub struct Client {
    address: String,
    headers: Vec<(&'static str, String)>,
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    head: String,
    pub body: Value,
}

impl Reply {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}

impl Client {
    pub fn new(address: &str) -> Client {
        Client { address: address.to_owned(), headers: Vec::new() }.with("Content-Type", "application/json")
    }

    pub fn cookie(&self) -> &str {
        &self.headers.iter().find(|(name, _)| *name == "Cookie").expect("a session").1
    }

    pub fn without(&self, header: &str) -> Client {
        let mut client = self.clone();
        client.headers.retain(|(name, _)| *name != header);
        client
    }

    pub fn with(&self, header: &'static str, value: &str) -> Client {
        let mut client = self.without(header);
        client.headers.push((header, value.to_owned()));
        client
    }

    pub fn sign_in(&self, user: &str) -> Client {
        self.sign_in_with(user, PASSWORD)
    }

    pub fn sign_in_with(&self, user: &str, password: &str) -> Client {
        let reply = self.send("POST /session", json!({"user": user, "password": password}));
        let (cookie, _) =
            reply.header("set-cookie").and_then(|it| it.split_once(';')).unwrap_or_else(|| panic!("{reply:?}"));
        self.with("Cookie", &format!("other=é; {cookie}")).with("X-CSRF-Token", text(&reply.body["csrf_token"]))
    }

    pub fn raw(&self, request: &str, body: &str) -> Reply {
        let headers: String = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let (head, body) = ask(&self.address, request, &headers, body).expect("an answer");
        let body = serde_json::from_str(&body).unwrap_or(Value::String(body));
        Reply { status: head[9..12].parse().expect("a status"), head, body }
    }

    /// `request` is a method and a path below `/admin/v1`.
    pub fn send(&self, request: &str, body: Value) -> Reply {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.raw(&request.replacen(' ', " /admin/v1", 1), &body)
    }

    #[track_caller]
    pub fn ok(&self, request: &str, body: Value) -> Value {
        let reply = self.send(request, body);
        assert!(reply.status < 300, "{request}: {}", reply.body);
        reply.body
    }

    /// Returns the first reply that is not marked as stale. On a busy machine the leader may count as down for a moment.
    #[track_caller]
    pub fn get(&self, path: &str) -> Value {
        let mut current = None;
        wait_until(&format!("{path} is stale"), TIMEOUT, || {
            let reply = current.insert(self.send(&format!("GET {path}"), NONE));
            if reply.header("x-ashlar-stale-since").is_none() { Ok(()) } else { Err(format!("{reply:?}")) }
        });
        let reply = current.expect("the wait has succeeded");
        assert!(reply.status < 300, "GET {path}: {}", reply.body);
        reply.body
    }

    #[track_caller]
    pub fn refused(&self, request: &str, body: Value, code: &str) {
        let reply = self.send(request, body);
        assert_eq!(reply.body["error"]["code"], code, "{request}: {} {}", reply.status, reply.body);
    }

    pub fn until(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let mut body = NONE;
        wait_until(path, TIMEOUT, || {
            body = self.send(&format!("GET {path}"), NONE).body;
            if body["error"].is_null() && condition(&body) { Ok(()) } else { Err(body.to_string()) }
        });
        body
    }

    /// Sends a request that creates a volume, and returns the volume's path once it is available.
    #[track_caller]
    pub fn create(&self, request: &str, body: Value) -> String {
        let path = format!("/volumes/{}", text(&self.ok(request, body)["id"]));
        self.until(&path, |detail| detail["volume"]["state"] == "available");
        path
    }

    /// Returns the new snapshot's id once it is available.
    #[track_caller]
    pub fn snapshot(&self, volume: &str, name: &str) -> String {
        let created = self.ok(&format!("POST {volume}/snapshots"), json!({"name": name}));
        self.until(volume, |detail| {
            let [ids, states] = ["id", "state"].map(|key| column(&detail["snapshots"], key));
            ids.contains(&created["id"]) && states.iter().all(|state| state == "available")
        });
        text(&created["id"]).to_owned()
    }
}

#[track_caller]
pub fn column(rows: &Value, key: &str) -> Vec<Value> {
    rows.as_array().expect("an array").iter().map(|row| row[key].clone()).collect()
}
