//! A tenant's volume survives the loss of its site and returns to it, through Cinder's calls alone.

use crate::support::sites::Sites;
use ashlar_test_kit::{Cluster, Nbd, Project, wait_until};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(180);

struct Api(Project);

impl Api {
    fn of(cluster: &Cluster) -> Api {
        Api(Project::of(cluster))
    }

    /// Only the project's own volumes are listed, and its id differs between the sites.
    fn wait_for(&self, id: &str, status: &str, replication: &str) {
        wait_until(&format!("the volume is {status} and {replication}"), TIMEOUT, || {
            let volume = &self.0.expect(0, "GET /v3/volumes/detail", &Value::Null)["volumes"][0];
            let shown = [&volume["id"], &volume["status"], &volume["replication_status"]];
            if shown == [id, status, replication] { Ok(()) } else { Err(volume.to_string()) }
        });
    }

    /// Attaches the volume, checks its first block and overwrites it.
    fn replace_block(&self, id: &str, old: u8, new: u8) {
        let request = json!({"attachment": {"volume_uuid": id, "connector": {"host": "compute"}}});
        let attachment = &self.0.expect(0, "POST /v3/attachments", &request)["attachment"];
        let uri = attachment["connection_info"]["uri"].as_str().expect("a URI");
        let mut disk = Nbd::open_uri(uri);
        assert_eq!(disk.read(0, 4096).expect("an answer"), Ok(vec![old; 4096]));
        disk.must_write(0, &[new; 4096]);
        disk.disconnect();
        self.0.expect(
            0,
            &format!("DELETE /v3/attachments/{}", attachment["id"].as_str().expect("an id")),
            &Value::Null,
        );
    }

    fn fail_over(&self, backend_id: Option<&str>) {
        self.0.expect(0, "PUT /v3/os-services/failover_host", &json!({"host": "ashlar", "backend_id": backend_id}));
    }
}

#[test]
fn the_surviving_api_fails_over_and_the_returned_one_fails_back() {
    let sites = Sites::up();
    let (east, west) = (Api::of(&sites.east), Api::of(&sites.west));
    // No second point is due during the test.
    let specs = json!({"replication_enabled": "<is> True", "ashlar:replication_rpo_seconds": "86400"});
    east.0.expect(0, "POST /v3/types", &json!({"volume_type": {"name": "mirrored", "extra_specs": specs}}));
    let created = east.0.expect(0, "POST /v3/volumes", &json!({"volume": {"size": 1}}));
    let id = created["volume"]["id"].as_str().expect("an id");
    east.replace_block(id, 0, 1);
    east.0.expect(0, &format!("POST /v3/volumes/{id}/action"), &json!({"os-retype": {"new_type": "mirrored"}}));
    west.wait_for(id, "maintenance", "enabled");
    east.replace_block(id, 1, 2);

    sites.east.kill_everything();
    west.wait_for(id, "maintenance", "error");
    west.fail_over(None);
    west.wait_for(id, "available", "failed-over");
    west.replace_block(id, 1, 3);

    sites.east.up_again(&[]);
    sites.east.wait_for_line(TIMEOUT, &["mirror", "status"], &["split-brain"]);
    east.fail_over(Some("default"));
    east.wait_for(id, "available", "enabled");
    east.replace_block(id, 3, 4);
    assert!(sites.east.ok(&["snapshot", "list"]).contains("diverged-"));
}
