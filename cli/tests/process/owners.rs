//! An operator's commands on a tenant's volume print a notice, and the API shows their effect in its next answer.

use ashlar_test_kit::{Cluster, Project};
use serde_json::{Value, json};

#[test]
fn the_api_follows_an_operators_changes_to_a_tenants_volume() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let project = Project::of(&cluster);
    let created = project.expect(0, "POST /v3/volumes", &json!({"volume": {"size": 1, "name": "orders"}}));
    let id = created["volume"]["id"].as_str().expect("an id");

    let operate = |line: &str| {
        let ran = cluster.run(&line.split(' ').collect::<Vec<_>>());
        assert!(ran.ok, "{line}: {}", ran.stderr);
        ran.stderr.matches(&format!("belongs to project admin (API volume {id}, \"orders\")")).count()
    };
    let expect_size = |size: Option<u64>| {
        let (code, shown) = project.ask(0, &format!("GET /v3/volumes/{id}"), &Value::Null).expect("an answer");
        assert_eq!((code, shown["volume"]["size"].as_u64()), (if size.is_some() { 200 } else { 404 }, size));
        let limits = project.expect(0, "GET /v3/limits", &Value::Null);
        assert_eq!(limits["limits"]["absolute"]["totalGigabytesUsed"], size.unwrap_or(0));
    };

    assert!(cluster.ok(&["volume", "list"]).contains("admin/orders"));
    let table = cluster.ok(&["volume", "list", "--raw"]);
    assert!(table.contains(&project.id) && table.contains("orders"), "{table}");
    let owner = json!({"id": id, "project": project.id, "name": "orders"});
    assert_eq!(cluster.json(&["volume", "list"])[0]["owner"], owner);

    assert_eq!(operate(&format!("volume rename volume-{id} db")), 1);
    assert_eq!(operate("volume extend db --size 3GiB"), 1);
    expect_size(Some(3));
    assert_eq!(operate("volume set db --size 2GiB --shrink"), 1);
    expect_size(Some(2));

    assert_eq!(operate("volume delete db --defer 1h"), 1);
    assert_eq!(operate("volume create db --size 1GiB"), 0);
    assert_eq!(operate("volume extend db --size 5GiB"), 0);
    expect_size(None);
    assert_eq!(operate("bin restore db --name restored"), 1);
    expect_size(Some(2));

    assert_eq!(operate("volume delete restored"), 1);
    expect_size(None);
    assert_eq!(cluster.json(&["volume", "show", "db"])["owner"], Value::Null);
}
