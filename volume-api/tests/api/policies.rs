//! Every route and action with every role, against table.rs. Bodies are made from the OpenAPI document, so it has to be true as well.

mod sample;
mod table;

use crate::support::TestCluster;
use crate::support::disks::MemoryDisks;
use crate::support::{
    ADMIN, AUDITOR, Answer, Cloud, MEMBER, READER, SECURITY_ADMINISTRATOR, STRANGER, SYSTEM_ADMINISTRATOR,
};
use ashlar_volume_api::service::Repository;
use serde_json::{Value, json};
use std::sync::Arc;
use table::{ACTIONS, ROUTES, Who};
use tempfile::TempDir;

use Who::{Admin, Anyone, Member, Overseer, Reader};

/// Tokens, and what each of them is let in to.
const CALLERS: [(&str, &[Who]); 7] = [
    ("aa01:none", &[Anyone]),
    (READER, &[Anyone, Reader]),
    (MEMBER, &[Anyone, Reader, Member]),
    (ADMIN, &[Anyone, Reader, Member, Overseer, Admin]),
    (SYSTEM_ADMINISTRATOR, &[Anyone, Reader, Member, Overseer, Admin]),
    (SECURITY_ADMINISTRATOR, &[Anyone]),
    (AUDITOR, &[Anyone, Reader, Overseer]),
];

/// Of nothing.
const NOTHING: &str = "00000000-0000-4000-8000-000000000000";

/// Answers that say neither who may do it nor that anything went wrong.
fn is_let_in(answer: &Answer) -> bool {
    !matches!(answer.code, 401 | 403 | 405 | 406 | 415 | 500 | 503)
}

/// Paths of the document, with every parameter called `{}`.
fn paths(document: &Value) -> Vec<(String, String)> {
    let all = document["paths"].as_object().expect("paths");
    let methods = |(path, item): (&String, &Value)| {
        let path = table_form(path);
        let methods: Vec<String> = item.as_object().expect("methods").keys().map(|m| m.to_uppercase()).collect();
        methods.into_iter().map(move |method| (method, path.clone()))
    };
    all.iter().flat_map(methods).collect()
}

fn table_form(path: &str) -> String {
    let parts = path.split('/').map(|part| if part.starts_with('{') { "{}" } else { part });
    parts.collect::<Vec<&str>>().join("/")
}

async fn document(cloud: &Cloud) -> Value {
    cloud.expect(200, MEMBER, "GET /openapi.json", Value::Null).await
}

/// With backups, which are kept in the folder.
fn cloud() -> (Cloud, TempDir) {
    let folder = tempfile::tempdir().expect("a folder");
    let cluster = Arc::new(TestCluster::new());
    let disks = Arc::new(MemoryDisks::new(cluster.clone()));
    let repository = Repository::folder(folder.path()).expect("it is there");
    (Cloud::with_backups(cluster, disks, repository), folder)
}

#[tokio::test]
async fn each_route_lets_in_those_whom_its_policy_names() {
    let (cloud, _folder) = cloud();
    let document = document(&cloud).await;
    let mut wrong = Vec::new();
    for (method, path, since, ok, who) in routes() {
        let body = sample::body(&document, method, path);
        // Everybody may see his own project's quotas, and what a backend has is asked by its name.
        let id = if path.starts_with("/os-quota-sets") { "aa01" } else { NOTHING };
        let is_of_host = *method == "GET" && path.contains("manage") && !path.contains("{}");
        let host = if is_of_host { "?host=ashlar@default%23default" } else { "" };
        let request = |version: u16| format!("{method} /v3{}{host} 3.{version}", path.replace("{}", id));
        for (token, what) in CALLERS {
            let answer = cloud.call(token, &request(71), body.clone()).await;
            let may = what.contains(who);
            let is_right = if may { is_let_in(&answer) } else { answer.code == 403 };
            let has_result = may && *method == "GET" && !path.contains("{}");
            if !is_right || (has_result && answer.code != *ok) {
                wrong.push(format!("{method} {path} as {token}: {} {}", answer.code, answer.body));
            }
        }
        let nobody = cloud.call("nobody", &request(71), body.clone()).await;
        if nobody.code != 401 {
            wrong.push(format!("{method} {path} without a token: {}", nobody.code));
        }
        if *since > 0 && cloud.call(ADMIN, &request(since - 1), body).await.code != 404 {
            wrong.push(format!("{method} {path} is there before 3.{since}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn each_action_lets_in_those_whom_its_policy_names() {
    let (cloud, _folder) = cloud();
    let mut wrong = Vec::new();
    for (path, name, content, _, who) in ACTIONS {
        let content: Value = serde_json::from_str(&content.replace("ID", NOTHING)).expect("JSON");
        let request = format!("POST /v3{}", path.replace("{}", NOTHING));
        for (token, what) in CALLERS {
            let answer = cloud.call(token, &request, json!({ *name: content })).await;
            let is_unknown = answer.body.to_string().contains("no such action");
            let is_right = if what.contains(who) { is_let_in(&answer) } else { answer.code == 403 };
            if is_unknown || !is_right {
                wrong.push(format!("{path} {name} as {token}: {} {}", answer.code, answer.body));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// What has an id and belongs to a project, with a way to make it; `VOLUME` is a new one each time.
const OWNED: &[(&str, &str, &str)] = &[
    ("volumes", "volume", r#"{"size": 1}"#),
    ("snapshots", "snapshot", r#"{"volume_id": "VOLUME", "force": true}"#),
    ("backups", "backup", r#"{"volume_id": "VOLUME"}"#),
    ("attachments", "attachment", r#"{"volume_uuid": "VOLUME"}"#),
    ("volume-transfers", "transfer", r#"{"volume_id": "VOLUME"}"#),
    ("os-volume-transfer", "transfer", r#"{"volume_id": "VOLUME"}"#),
    ("groups", "group", r#"{"group_type": "t", "volume_types": ["__DEFAULT__"]}"#),
    ("group_snapshots", "group_snapshot", r#"{"group_id": "GROUP"}"#),
];

async fn make(cloud: &Cloud, kind: &str, key: &str, content: Value) -> String {
    let made = cloud.call(MEMBER, &format!("POST /v3/{kind}"), json!({ key: content })).await;
    made.body[key]["id"].as_str().unwrap_or_else(|| panic!("{kind}: {}", made.body)).to_owned()
}

/// One of each kind, with its id.
async fn owned(cloud: &Cloud) -> Vec<(&'static str, String)> {
    cloud.expect(202, ADMIN, "POST /v3/group_types", json!({"group_type": {"name": "t"}})).await;
    cloud.expect(200, ADMIN, "PUT /v3/os-quota-sets/aa01", json!({"quota_set": {"volumes": -1}})).await;
    let (mut all, mut group) = (Vec::new(), None::<String>);
    for (kind, key, content) in OWNED {
        let volume = make(cloud, "volumes", "volume", json!({"size": 1, "group_id": group})).await;
        let content = content.replace("VOLUME", &volume).replace("GROUP", group.as_deref().unwrap_or_default());
        let id = make(cloud, kind, key, serde_json::from_str(&content).expect("JSON")).await;
        if *kind == "groups" {
            group = Some(id.clone());
        }
        all.push((*kind, id));
    }
    cloud.until("error", "volumes", &crate::messages::volume_without_a_pool(cloud).await).await;
    let told = cloud.expect(200, MEMBER, "GET /v3/messages", Value::Null).await;
    all.push(("messages", told["messages"][0]["id"].as_str().expect("an id").to_owned()));
    all
}

#[tokio::test]
async fn what_belongs_to_another_project_is_there_for_administrators_and_the_auditor_only() {
    let (cloud, _folder) = cloud();
    let document = document(&cloud).await;
    let mut wrong = Vec::new();
    for (kind, id) in owned(&cloud).await {
        let of_routes =
            routes().map(|(method, path, _, _, who)| (*method, *path, sample::body(&document, method, path), *who));
        let of_actions = ACTIONS.iter().map(|(path, name, content, _, who)| {
            let content: Value = serde_json::from_str(&content.replace("ID", NOTHING)).expect("JSON");
            ("POST", *path, json!({ *name: content }), *who)
        });
        let own = format!("/{kind}/{{}}");
        // A transfer is there to be accepted by another project, with its key.
        let is_asked = |path: &str| path.starts_with(&own) && !path.ends_with("/accept");
        for (method, path, body, who) in of_routes.chain(of_actions).filter(|(_, path, ..)| is_asked(path)) {
            let request = format!("{method} /v3{}", path.replacen("{}", &id, 1).replace("{}", "a"));
            let is_whole = method == "GET" && path.matches("{}").count() == 1 && who != Admin;
            let changes = matches!(who, Member | Admin);
            for (token, code, is_asked) in [
                // What is for administrators is refused before anything is looked up.
                (STRANGER, if who == Admin { 403 } else { 404 }, true),
                (SECURITY_ADMINISTRATOR, 403, true),
                (AUDITOR, if changes { 403 } else { 200 }, is_whole || changes),
                (SYSTEM_ADMINISTRATOR, 200, is_whole),
            ] {
                if !is_asked {
                    continue;
                }
                let answer = cloud.call(token, &request, body.clone()).await;
                if answer.code != code {
                    wrong.push(format!(
                        "{method} {path} {body} as {token}: {} {}, not {code}",
                        answer.code, answer.body
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Left out for good.
const LEFT_OUT: &[(&str, &str)] = &[
    // Cinder has it by mistake: it always fails there.
    ("PUT", "/os-hosts"),
    // What a program logs is said where it is started.
    ("PUT", "/os-services/get-log"),
    ("PUT", "/os-services/set-log"),
];

/// The rows that hold.
fn routes() -> impl Iterator<Item = &'static table::Route> {
    ROUTES.iter().filter(move |(method, path, ..)| !LEFT_OUT.contains(&(*method, *path)))
}

#[tokio::test]
async fn no_route_is_missing() {
    let cloud = Cloud::new();
    let there = paths(&document(&cloud).await);
    let is_there = |method: &str, path: &str| there.contains(&(method.to_owned(), path.to_owned()));
    let missing = routes().filter(|(method, path, ..)| !is_there(method, path));
    let missing: Vec<String> = missing.map(|(method, path, ..)| format!("{method} {path}")).collect();
    assert!(missing.is_empty(), "{missing:#?}");
}
