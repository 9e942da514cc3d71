use crate::support::{ADMIN, Cloud, MEMBER, READER, STRANGER};
use ashlar_types::control::{ControlReply, ControlRequest, Provision};
use serde_json::{Value, json};

/// A new type's id.
async fn make(cloud: &Cloud, body: Value) -> String {
    let made = cloud.expect(200, ADMIN, "POST /v3/types", json!({ "volume_type": body })).await;
    made["volume_type"]["id"].as_str().expect("an id").to_owned()
}

async fn names(cloud: &Cloud, token: &str, path: &str) -> Vec<String> {
    let list = cloud.expect(200, token, &format!("GET {path}"), Value::Null).await;
    let types = list["volume_types"].as_array().expect("a list");
    types.iter().map(|t| t["name"].as_str().expect("a name").to_owned()).collect()
}

#[tokio::test]
async fn types_are_made_changed_and_deleted() {
    let cloud = Cloud::new();
    let id = make(&cloud, json!({"name": "fast", "description": "d", "extra_specs": {"a": "b"}})).await;
    cloud.expect(409, ADMIN, "POST /v3/types", json!({"volume_type": {"name": "fast"}})).await;
    assert_eq!(names(&cloud, READER, "/v3/types").await, ["fast", "__DEFAULT__"]);
    let path = format!("/v3/types/{id}");
    let change = json!({"volume_type": {"name": "faster", "is_public": "False"}});
    let changed = cloud.expect(200, ADMIN, &format!("PUT {path}"), change).await;
    assert_eq!(
        changed["volume_type"],
        json!({"id": id, "name": "faster", "description": "d", "is_public": false, "extra_specs": {"a": "b"}})
    );
    cloud.expect(400, ADMIN, &format!("PUT {path}"), json!({"volume_type": {}})).await;
    cloud.expect(202, ADMIN, &format!("DELETE {path}"), Value::Null).await;
    cloud.expect(404, ADMIN, &format!("GET {path}"), Value::Null).await;
}

#[tokio::test]
async fn bad_types_are_refused() {
    let cloud = Cloud::new();
    let long = "x".repeat(256);
    for body in [
        json!({}),
        json!({"name": " "}),
        json!({"name": long}),
        json!({"name": 1}),
        json!({"name": "a", "colour": "red"}),
        json!({"name": "a", "description": long}),
        json!({"name": "a", "extra_specs": {"key": long}}),
        json!({"name": "a", "extra_specs": {"ä": "b"}}),
        json!({"name": "a", "extra_specs": {"ashlar:provision": "thinner"}}),
        json!({"name": "a", "extra_specs": {"multiattach": "<is> True", "cacheable": "<is> True"}}),
        json!({"name": "a", "os-volume-type-access:is_public": "maybe"}),
    ] {
        cloud.expect(400, ADMIN, "POST /v3/types", json!({ "volume_type": body })).await;
    }
    cloud.expect(403, MEMBER, "POST /v3/types", json!({"volume_type": {"name": "a"}})).await;
}

#[tokio::test]
async fn volumes_without_a_type_get_the_projects_default() {
    let cloud = Cloud::new();
    let default = cloud.expect(200, READER, "GET /v3/types/default", Value::Null).await;
    assert_eq!(default["volume_type"]["name"], "__DEFAULT__");
    let path = format!("DELETE /v3/types/{}", default["volume_type"]["id"].as_str().expect("an id"));
    cloud.expect(400, ADMIN, &path, Value::Null).await;

    let id = make(&cloud, json!({"name": "own"})).await;
    let own = "/v3/default-types/aa01";
    cloud.expect(404, ADMIN, &format!("GET {own}"), Value::Null).await;
    cloud.expect(404, ADMIN, &format!("GET {own} 3.61"), Value::Null).await;
    cloud.expect(400, ADMIN, &format!("PUT {own}"), json!({"default_type": {"volume_type": "none"}})).await;
    cloud.expect(403, MEMBER, &format!("PUT {own}"), json!({"default_type": {"volume_type": "own"}})).await;
    let set = cloud.expect(200, ADMIN, &format!("PUT {own}"), json!({"default_type": {"volume_type": "own"}})).await;
    assert_eq!(set["default_type"], json!({"project_id": "aa01", "volume_type_id": id}));
    let made = cloud.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1}})).await;
    assert_eq!((&made["volume"]["volume_type"], &made["volume"]["volume_type_id"]), (&json!("own"), &json!(id)));
    cloud.expect(400, ADMIN, &format!("DELETE /v3/types/{id}"), Value::Null).await;
    cloud.expect(204, ADMIN, &format!("DELETE {own}"), Value::Null).await;
    let made = cloud.expect(202, MEMBER, "POST /v3/volumes 3.62", json!({"volume": {"size": 1}})).await;
    assert_eq!((&made["volume"]["volume_type"], made["volume"].get("volume_type_id")), (&json!("__DEFAULT__"), None));
}

#[tokio::test]
async fn a_private_type_exists_only_for_its_projects() {
    let cloud = Cloud::new();
    let id = make(&cloud, json!({"name": "secret", "os-volume-type-access:is_public": false})).await;
    let volume = json!({"volume": {"size": 1, "volume_type": "secret"}});
    cloud.expect(404, MEMBER, "POST /v3/volumes", volume.clone()).await;
    let (act, project) = (format!("POST /v3/types/{id}/action"), json!({"project": "aa01"}));
    cloud.expect(403, MEMBER, &act, json!({ "addProjectAccess": project })).await;
    cloud.expect(202, ADMIN, &act, json!({ "addProjectAccess": project })).await;
    cloud.expect(409, ADMIN, &act, json!({ "addProjectAccess": project })).await;
    let access = cloud.expect(200, ADMIN, &format!("GET /v3/types/{id}/os-volume-type-access"), Value::Null).await;
    assert_eq!(access["volume_type_access"], json!([{"volume_type_id": id, "project_id": "aa01"}]));

    let made = cloud.expect(202, MEMBER, "POST /v3/volumes", volume).await;
    assert_eq!(made["volume"]["volume_type"], "secret");
    assert_eq!(names(&cloud, READER, "/v3/types").await, ["secret", "__DEFAULT__"]);
    assert_eq!(names(&cloud, STRANGER, "/v3/types?is_public=none").await, ["__DEFAULT__"]);
    cloud.expect(404, STRANGER, &format!("GET /v3/types/{id}"), Value::Null).await;
    assert_eq!(names(&cloud, ADMIN, "/v3/types").await, ["__DEFAULT__"]);
    assert_eq!(names(&cloud, ADMIN, "/v3/types?is_public=False").await, ["secret"]);
    assert_eq!(names(&cloud, ADMIN, "/v3/types?is_public=None").await, ["secret", "__DEFAULT__"]);

    cloud.expect(202, ADMIN, &act, json!({ "removeProjectAccess": project })).await;
    cloud.expect(404, ADMIN, &act, json!({ "removeProjectAccess": project })).await;
    let default = cloud.expect(200, ADMIN, "GET /v3/types/default", Value::Null).await;
    let default = default["volume_type"]["id"].as_str().expect("an id");
    cloud.expect(404, ADMIN, &format!("GET /v3/types/{default}/os-volume-type-access"), Value::Null).await;
    cloud.expect(400, ADMIN, &format!("POST /v3/types/{default}/action"), json!({ "addProjectAccess": project })).await;
}

#[tokio::test]
async fn extra_specs_are_set_one_by_one_while_no_volume_has_the_type() {
    let cloud = Cloud::new();
    let id = make(&cloud, json!({"name": "t", "extra_specs": {"spec1": "val1"}})).await;
    let path = format!("/v3/types/{id}/extra_specs");
    let body = json!({"extra_specs": {"multiattach": "<is> True", "null": null}});
    assert_eq!(cloud.expect(200, ADMIN, &format!("POST {path}"), body.clone()).await, body);
    cloud.expect(200, ADMIN, &format!("PUT {path}/spec1"), json!({"spec1": "val2"})).await;
    let all = cloud.expect(200, ADMIN, &format!("GET {path}"), Value::Null).await;
    assert_eq!(all["extra_specs"], json!({"multiattach": "<is> True", "null": null, "spec1": "val2"}));
    cloud.expect(202, ADMIN, &format!("DELETE {path}/null"), Value::Null).await;
    cloud.expect(404, ADMIN, &format!("DELETE {path}/null"), Value::Null).await;

    for (what, wrong) in [
        (format!("PUT {path}/spec1"), json!({})),
        (format!("PUT {path}/None"), json!({"spec1": "val2"})),
        (format!("PUT {path}/spec1"), json!({"spec1": "val2", "spec2": "val1"})),
        (format!("PUT {path}/spec1"), Value::Null),
        (format!("POST {path}"), json!({"extra_specs": ["invalid"]})),
        (format!("POST {path}"), json!({"extra_specs": {"with space": "x"}})),
        (format!("POST {path}"), Value::Null),
    ] {
        cloud.expect(400, ADMIN, &what, wrong).await;
    }
    let nowhere = "/v3/types/3fa85f64-5717-4562-b3fc-2c963f66afa6/extra_specs";
    for what in [format!("GET {nowhere}"), format!("DELETE {nowhere}/a"), format!("GET {nowhere}/a")] {
        cloud.expect(404, ADMIN, &what, Value::Null).await;
    }
    cloud.expect(404, ADMIN, &format!("PUT {nowhere}/a"), json!({"a": "b"})).await;

    cloud.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1, "volume_type": id}})).await;
    cloud.expect(400, ADMIN, &format!("PUT {path}/spec1"), json!({"spec1": "val3"})).await;
}

#[tokio::test]
async fn users_see_of_a_type_only_what_concerns_them() {
    let cloud = Cloud::new();
    let specs = json!({
        "multiattach": "<is> False", "RESKEY:availability_zones": "nova", "replication_enabled": "<is> False",
        "volume_backend_name": "default",
    });
    let id = make(&cloud, json!({"name": "t", "extra_specs": specs})).await;
    let shown = cloud.expect(200, READER, &format!("GET /v3/types/{id}"), Value::Null).await;
    let keys = |object: &Value| object.as_object().expect("an object").keys().cloned().collect::<Vec<String>>();
    assert_eq!(keys(&shown["volume_type"]["extra_specs"]).len(), 3);
    assert_eq!(shown["volume_type"].get("qos_specs_id"), None);
    cloud.expect(404, READER, &format!("GET /v3/types/{id}/extra_specs/volume_backend_name"), Value::Null).await;
    cloud.expect(200, READER, &format!("GET /v3/types/{id}/extra_specs/multiattach"), Value::Null).await;
    let shown = cloud.expect(200, ADMIN, &format!("GET /v3/types/{id}"), Value::Null).await;
    assert_eq!(shown["volume_type"]["extra_specs"], specs);
    assert_eq!(shown["volume_type"]["qos_specs_id"], Value::Null);
}

#[tokio::test]
async fn a_volume_is_what_its_type_says() {
    let cloud = Cloud::new();
    let shared =
        json!({"multiattach": "<is> True", "volume_backend_name": "default", "provisioning:max_vol_size": "2"});
    make(&cloud, json!({"name": "shared", "extra_specs": shared})).await;
    let made = cloud.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1, "volume_type": "shared"}}));
    assert_eq!(made.await["volume"]["multiattach"], true);
    cloud.expect(400, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 3, "volume_type": "shared"}})).await;
    cloud.expect(404, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1, "volume_type": "none"}})).await;
    let zone = json!({"volume": {"size": 1, "availability_zone": "moon"}});
    cloud.expect(400, MEMBER, "POST /v3/volumes", zone).await;

    make(&cloud, json!({"name": "elsewhere", "extra_specs": {"volume_backend_name": "other"}})).await;
    let id = cloud.add("volume", json!({"size": 1, "volume_type": "elsewhere"})).await;
    let lost = cloud.until("error", "volumes", &id).await;
    assert_eq!(lost["os-vol-host-attr:host"], Value::Null);
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    cloud.expect(404, MEMBER, &format!("GET /v3/volumes/{id}"), Value::Null).await;
}

#[tokio::test]
async fn a_type_says_when_its_volumes_get_their_space() {
    let cloud = Cloud::new();
    for (word, provision) in [("thin", Provision::Thin), ("lazy", Provision::Lazy), ("eager", Provision::Eager)] {
        make(&cloud, json!({"name": word, "extra_specs": {"ashlar:provision": word}})).await;
        let id = cloud.add_until("available", "volume", json!({"size": 1, "volume_type": word})).await;
        let name = format!("volume-{id}").parse().expect("a name");
        let Ok(ControlReply::Volume(info)) = cloud.cluster.ask(ControlRequest::VolumeShow { name }) else {
            panic!("the cluster has it")
        };
        assert_eq!(info.provision, provision);
    }
}

#[tokio::test]
async fn encryption_is_described_and_volumes_are_not_made_without_it() {
    let cloud = Cloud::new();
    let id = make(&cloud, json!({"name": "t"})).await;
    let path = format!("/v3/types/{id}/encryption");
    assert_eq!(cloud.expect(200, ADMIN, &format!("GET {path}"), Value::Null).await, json!({}));
    cloud.expect(400, ADMIN, &format!("POST {path}"), json!({"encryption": {"provider": "luks"}})).await;
    let luks =
        json!({"provider": "luks", "control_location": "front-end", "cipher": "aes-xts-plain64", "key_size": "256"});
    let made = cloud.expect(200, ADMIN, &format!("POST {path}"), json!({ "encryption": luks })).await;
    assert_eq!((&made["encryption"]["volume_type_id"], &made["encryption"]["key_size"]), (&json!(id), &json!(256)));
    cloud.expect(400, ADMIN, &format!("POST {path}"), json!({ "encryption": luks })).await;
    cloud.expect(403, MEMBER, &format!("GET {path}"), Value::Null).await;

    let one = format!("{path}/{}", made["encryption"]["encryption_id"].as_str().expect("an id"));
    let changed = cloud.expect(200, ADMIN, &format!("PUT {one}"), json!({"encryption": {"key_size": 128}})).await;
    assert_eq!(changed["encryption"].get("encryption_id"), None);
    let item = cloud.expect(200, ADMIN, &format!("GET {path}/key_size"), Value::Null).await;
    assert_eq!(item, json!({"key_size": 128}));
    let volume = json!({"volume": {"size": 1, "volume_type": "t"}});
    cloud.expect(400, MEMBER, "POST /v3/volumes", volume.clone()).await;
    cloud.expect(202, ADMIN, &format!("DELETE {one}"), Value::Null).await;
    cloud.expect(404, ADMIN, &format!("DELETE {one}"), Value::Null).await;
    cloud.expect(202, MEMBER, "POST /v3/volumes", volume).await;
}
