//! `ashlar volume` and `ashlar snapshot` through the volume API, by people who have nothing but an openrc.

use ashlar_test_kit::{Cluster, Nbd, Project, Ran, binary, kill, run};
use serde_json::{Value, json};
use std::process::Command;

const PASSWORD: &str = "a long password";

/// The whole environment of somebody's commands.
#[derive(Clone, Debug, Default)]
struct Tenant(Vec<(&'static str, String)>);

impl Tenant {
    fn with(&self, variables: &[(&'static str, &str)]) -> Tenant {
        let mut tenant = self.clone();
        tenant.0.extend(variables.iter().map(|(name, value)| (*name, (*value).to_owned())));
        tenant
    }

    fn run(&self, line: &str) -> Ran {
        run(Command::new(binary()).args(line.split(' ')).env_clear().envs(self.0.clone()))
    }

    fn json(&self, line: &str) -> Value {
        let ran = self.run(&format!("{line} --json"));
        assert!(ran.ok, "{line}: {}", ran.stderr);
        serde_json::from_str(&ran.stdout).expect("JSON")
    }

    fn fails(&self, line: &str, reason: &str) {
        let ran = self.run(line);
        assert_eq!((ran.status.as_str(), ran.stdout.as_str()), ("exit status: 1", ""), "{line}: {}", ran.stderr);
        assert!(ran.stderr.lines().count() == 1 && ran.stderr.contains(reason), "{line}: {}", ran.stderr);
    }

    fn names(&self, line: &str) -> Vec<String> {
        self.json(line).as_array().expect("a list").iter().map(|row| text(&row["name"])).collect()
    }

    fn attach(&self, what: &str) -> Nbd {
        Nbd::open_uri(&text(&self.json(&format!("volume attach {what}"))["uri"]))
    }
}

fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

/// With its administrator, and a type that no pool is good for.
fn cloud() -> (Cluster, Project) {
    let cluster = Cluster::up(&["--osds", "1"]);
    let admin = Project::of(&cluster);
    let kind = json!({"volume_type": {"name": "nowhere", "extra_specs": {"volume_backend_name": "none"}}});
    admin.expect(0, "POST /v3/types", &kind);
    (cluster, admin)
}

/// A new user, named as the role is.
fn user(admin: &Project, project: &str, role: &str) -> Tenant {
    let made = admin.expect(0, "POST /identity/v3/users", &json!({"user": {"name": role, "password": PASSWORD}}));
    let roles = admin.expect(0, &format!("GET /identity/v3/roles?name={role}"), &Value::Null);
    let (user_id, role_id) = (text(&made["user"]["id"]), text(&roles["roles"][0]["id"]));
    admin.expect(0, &format!("PUT /identity/v3/projects/{project}/users/{user_id}/roles/{role_id}"), &Value::Null);
    let url = format!("http://{}/identity/v3", admin.instances[0]);
    Tenant::default().with(&[
        ("HOME", "/nonexistent"),
        ("ASHLAR_API", "1"),
        ("OS_AUTH_URL", url.as_str()),
        ("OS_USERNAME", role),
        ("OS_PASSWORD", PASSWORD),
        ("OS_PROJECT_ID", project),
    ])
}

#[test]
fn a_tenant_keeps_data_in_volumes_within_the_projects_quota() {
    let (_cluster, admin) = cloud();
    let project = admin.expect(0, "POST /identity/v3/projects", &json!({"project": {"name": "demo"}}));
    let project = text(&project["project"]["id"]);
    admin.expect(0, &format!("PUT /v3/os-quota-sets/{project}"), &json!({"quota_set": {"volumes": 3}}));
    admin.expect(0, "POST /v3/volumes", &json!({"volume": {"size": 1, "name": "foreign"}}));
    let tenant = user(&admin, &project, "member");

    assert_eq!(tenant.json("volume create v --size 1GiB")["state"], "available");
    tenant.fails("volume create v --size 1GiB", "already exists");
    let mut nbd = tenant.attach("v");
    nbd.must_write(0, &[1; 4096]);
    let snapshot = tenant.json("snapshot create v@s");
    assert_eq!(snapshot["state"], "available");
    nbd.must_write(0, &[2; 4096]);
    nbd.disconnect();
    let shown = tenant.json("volume show v");
    assert_eq!((&shown["state"], &shown["snapshots"][0]), (&json!("attached"), &snapshot));
    tenant.json("volume detach v");
    tenant.json("snapshot revert v@s");
    let mut nbd = tenant.attach("v --read-only");
    assert_eq!(nbd.must_read(0, 4096), [1_u8; 4096]);
    assert!(nbd.write(0, &[3; 4096]).expect("connected").is_err());
    nbd.disconnect();
    tenant.json("volume detach v");

    tenant.fails("volume clone v@s --count 3 --name-template c%d", "2 of 3 clones were created");
    let clone = tenant.json("volume extend c1 --size +1Gi");
    assert_eq!((clone["size"].as_u64(), &clone["source_snapshot_id"]), (Some(2 << 30), &snapshot["id"]));
    let target = tenant.json("volume attach c2 --iscsi --initiator iqn.2026-01.org.example:a");
    assert_eq!(target["chap_user"], "iqn.2026-01.org.example:a");
    tenant.fails("volume attach c1 --nvme", "--host-nqn");
    let subsystem = tenant.json("volume attach c1 --nvme --host-nqn nqn.2026-01.org.example:a");
    assert!(text(&subsystem["commands"][0]).contains("--hostnqn nqn.2026-01.org.example:a --dhchap-secret DHHC-1:"));
    tenant.json("volume detach c1");
    tenant.fails(&format!("snapshot delete c1@{}", text(&snapshot["id"])), "does not exist");
    tenant.json("snapshot create c1@s");
    tenant.json("snapshot delete c1@s");
    assert_eq!(tenant.json("snapshot list"), json!([snapshot]));
    tenant.fails("volume delete v", "have snapshots");
    tenant.json("volume delete v --snapshots");
    assert_eq!(tenant.names("volume list"), ["c1", "c2"]);
}

#[test]
fn a_tenant_is_told_why_not_and_the_operator_needs_no_api() {
    let (cluster, admin) = cloud();
    let reader = user(&admin, &admin.id, "reader");
    reader.fails("volume create v --size 1GiB", "(403)");
    reader.with(&[("OS_PASSWORD", "wrong")]).fails("volume list", "cannot sign in");
    reader
        .with(&[("OS_AUTH_URL", "https://127.0.0.1:1"), ("OS_CACERT", "/dev/null")])
        .fails("volume list", "not a regular file");

    let users = admin.expect(0, "GET /identity/v3/users?name=admin", &Value::Null);
    let request = format!("POST /identity/v3/users/{}/application_credentials", text(&users["users"][0]["id"]));
    let made = admin.expect(0, &request, &json!({"application_credential": {"name": "program"}}));
    let [id, secret] = ["id", "secret"].map(|field| text(&made["application_credential"][field]));
    let program = reader
        .with(&[("OS_APPLICATION_CREDENTIAL_ID", id.as_str()), ("OS_APPLICATION_CREDENTIAL_SECRET", secret.as_str())]);
    program.fails("volume create v --size 1536MiB", "the next valid size is 2GiB");
    program.fails("volume create v --size 1GiB --pool default", "`volume create --pool` is not available");
    program.fails("volume create v --size 1GiB --type nowhere", "No pool has enough free space");

    // More than a page, and all of one name.
    admin.expect(0, &format!("PUT /v3/os-quota-sets/{}", admin.id), &json!({"quota_set": {"volumes": -1}}));
    let twin = json!({"volume": {"size": 1, "name": "v", "volume_type": "nowhere"}});
    let ids: Vec<String> =
        (0..201).map(|_| text(&admin.expect(0, "POST /v3/volumes", &twin)["volume"]["id"])).collect();
    program.fails("volume delete v", "several volumes are named");
    program.json(&format!("volume delete {}", ids[0]));
    assert_eq!(reader.names("volume list").len(), 201);

    kill(cluster.pid("api").expect("it runs"));
    let operator = program.with(&[("ASHLAR_API", ""), ("ASHLAR_CLUSTER", cluster.dir().to_str().expect("UTF-8"))]);
    operator.fails("volume list --api", "no response");
    operator.fails("volume create own --size 1MiB --type nowhere", "--type needs --api");
    assert_eq!(operator.json("volume create own --size 1MiB")["pool"], "default");
}
