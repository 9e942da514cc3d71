//! A cluster with a project for Kubernetes.

use super::plugin::Plugin;
use ashlar_test_kit::{Cluster, Project};
use serde_json::{Value, json};

const PASSWORD: &str = "a long password";

pub struct Cloud {
    pub cluster: Cluster,
    pub address: String,
    pub project: String,
    admin: Project,
}

pub fn id(resource: &Value) -> String {
    resource["id"].as_str().unwrap().to_owned()
}

impl Cloud {
    pub fn up(gateways: &str) -> Cloud {
        let cluster = Cluster::up(&["--osds", "1", "--gateways", gateways]);
        let admin = Project::of(&cluster);
        let address = admin.instances[0].clone();
        let ask = |request: &str, body: Value| admin.expect(0, request, &body);
        let project = id(&ask("POST /identity/v3/projects", json!({"project": {"name": "k8s"}}))["project"]);
        let user = id(&ask("POST /identity/v3/users", json!({"user": {"name": "csi", "password": PASSWORD}}))["user"]);
        let role = id(&ask("GET /identity/v3/roles?name=member", Value::Null)["roles"][0]);
        ask(&format!("PUT /identity/v3/projects/{project}/users/{user}/roles/{role}"), Value::Null);
        ask("POST /v3/group_types", json!({"group_type": {"name": "together"}}));
        Cloud { cluster, address, project, admin }
    }

    pub fn admin(&self, request: &str, body: Value) -> Value {
        self.admin.expect(0, request, &body)
    }

    pub fn ask(&self, request: &str, body: Value) -> (u16, Value) {
        self.admin.ask(0, request, &body).unwrap()
    }

    pub fn add_type(&self, name: &str, specs: Value) -> String {
        id(&self.admin("POST /v3/types", json!({"volume_type": {"name": name, "extra_specs": specs}}))["volume_type"])
    }

    pub fn set_quotas(&self, quotas: Value) {
        self.admin(&format!("PUT /v3/os-quota-sets/{}", self.project), json!({"quota_set": quotas}));
    }

    pub fn plugin(&self) -> Plugin {
        self.plugin_through(&self.address)
    }

    pub fn plugin_through(&self, api: &str) -> Plugin {
        let variables = [
            ("OS_AUTH_URL", &*format!("http://{}/identity/v3", self.address)),
            ("OS_BLOCK_STORAGE_ENDPOINT_OVERRIDE", &*format!("http://{api}/v3")),
            ("OS_USERNAME", "csi"),
            ("OS_PASSWORD", PASSWORD),
            ("OS_PROJECT_NAME", "k8s"),
        ];
        Plugin::start(self.cluster.dir(), "controller = true\ntopology = true", &variables)
    }

    pub fn count(&self, kinds: &str) -> usize {
        self.admin(&format!("GET /v3/{kinds}?all_tenants=1"), Value::Null)[kinds].as_array().unwrap().len()
    }

    pub fn assert_empty(&self) {
        for kinds in ["volumes", "snapshots", "attachments", "groups", "group_snapshots"] {
            assert_eq!(self.count(kinds), 0, "{kinds}");
        }
    }
}
