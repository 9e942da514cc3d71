//! Creates the resources that many tests start from, and names them as the cluster does.

use super::{ADMIN, Cloud, MEMBER};
use ashlar_types::Name;
use serde_json::{Value, json};

pub fn name(text: &str) -> Name {
    text.parse().expect("a name")
}

/// The cluster's name for a volume of the API.
pub fn name_of(id: &str) -> Name {
    name(&format!("volume-{id}"))
}

/// An empty volume of 1 GiB.
pub async fn volume(cloud: &Cloud) -> String {
    cloud.add("volume", json!({"size": 1})).await
}

/// An available snapshot.
pub async fn snapshot(cloud: &Cloud, volume: &str, name: &str) -> String {
    let body = json!({"snapshot": {"volume_id": volume, "name": name, "force": true}});
    let made = cloud.expect(202, MEMBER, "POST /v3/snapshots", body).await;
    assert_eq!(made["snapshot"]["status"], "creating");
    let id = id_of(&made, "snapshot");
    cloud.until("available", "snapshots", &id).await;
    id
}

/// A volume as an administrator sees it.
pub async fn shown(cloud: &Cloud, id: &str) -> Value {
    cloud.expect(200, ADMIN, &format!("GET /v3/volumes/{id}"), Value::Null).await["volume"].clone()
}

/// `kind`: the key of the reply, such as `volume`.
pub fn id_of(reply: &Value, kind: &str) -> String {
    reply[kind]["id"].as_str().expect("an id").to_owned()
}

impl Cloud {
    /// Creates a resource as [`MEMBER`], and returns its id. `kind` is in the singular.
    pub async fn add(&self, kind: &str, fields: Value) -> String {
        id_of(&self.expect(202, MEMBER, &format!("POST /v3/{kind}s"), json!({kind: fields})).await, kind)
    }

    /// Like [`Cloud::add`], and waits until the resource has this status.
    pub async fn add_until(&self, status: &str, kind: &str, fields: Value) -> String {
        let id = self.add(kind, fields).await;
        self.until(status, &format!("{kind}s"), &id).await;
        id
    }

    pub async fn add_type(&self, name: &str, specs: Value) -> String {
        let body = json!({"volume_type": {"name": name, "extra_specs": specs}});
        id_of(&self.expect(200, ADMIN, "POST /v3/types", body).await, "volume_type")
    }
}
