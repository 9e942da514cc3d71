//! Which objects a round deletes. `tests/kubernetes` tests the effect on a real cluster.

use super::*;
use percent_encoding::percent_decode_str;
use std::cell::RefCell;

const NOW: &str = "2026-01-01T00:00:00Z";

/// Has one node, and serves lists in pages of one item. A claim, its volume and its attachment share a name.
#[derive(Default)]
struct Model {
    listed_effect: &'static str,
    later_effect: &'static str,
    pods: Vec<Value>,
    attachments: Vec<Value>,
    deleted: RefCell<Vec<String>>,
}

impl Kubernetes for Model {
    fn send(&self, method: Method, path: &str, body: &Value) -> std::result::Result<Value, ApiError> {
        let path = percent_decode_str(path).decode_utf8().unwrap();
        let (path, query) = path.split_once('?').unwrap_or((&path, ""));
        let page = |items: &[Value]| {
            let index = query.rsplit('=').next().unwrap().parse().unwrap_or(0_usize);
            let next = if index + 1 < items.len() { (index + 1).to_string() } else { String::new() };
            json!({ "metadata": { "continue": next }, "items": Vec::from_iter(items.get(index)) })
        };
        Ok(match Vec::from_iter(path.split('/'))[..] {
            [.., "refused"] => return Err(ApiError { status: Some(403), message: String::new() }),
            [.., name] if method == Method::DELETE => {
                assert_eq!(body["preconditions"]["uid"], name);
                self.deleted.borrow_mut().push(name.to_owned());
                Value::Null
            }
            [.., "nodes"] => page(&[node(self.listed_effect)]),
            [.., "nodes", "n"] => node(self.later_effect),
            [.., "pods"] => page(&self.pods),
            [.., "volumeattachments"] => page(&self.attachments),
            [.., "persistentvolumeclaims", name] => json!({ "spec": { "volumeName": name } }),
            [.., "persistentvolumes", name] => json!({ "spec": { "csi": { "driver": driver(name) } } }),
            _ => panic!("{path}"),
        })
    }
}

impl Model {
    fn new(pods: &[Value], attachments: &[Value]) -> Model {
        let (pods, attachments) = (pods.to_vec(), attachments.to_vec());
        Model { listed_effect: "NoExecute", later_effect: "NoExecute", pods, attachments, ..Model::default() }
    }

    fn deletions(self) -> String {
        let failover = Failover(self);
        failover.round(NOW.parse().unwrap()).unwrap();
        failover.0.deleted.take().join(" ")
    }
}

fn object(name: &str, spec: Value) -> Value {
    json!({ "metadata": { "name": name, "namespace": "default", "uid": name }, "spec": spec })
}

fn deleted(mut object: Value, deadline: &str) -> Value {
    object["metadata"]["deletionTimestamp"] = deadline.into();
    object
}

fn node(effect: &str) -> Value {
    object("n", json!({ "taints": [{ "key": "node.kubernetes.io/unreachable", "effect": effect }] }))
}

fn driver(volume: &str) -> &str {
    if volume == "foreign" { "example.org" } else { DRIVER_NAME }
}

fn attachment(volume: &str, node: &str) -> Value {
    let source = json!({ "persistentVolumeName": volume });
    object(volume, json!({ "attacher": driver(volume), "nodeName": node, "source": source }))
}

fn claim(name: &str) -> Value {
    json!({ "persistentVolumeClaim": { "claimName": name } })
}

fn pod(name: &str, volumes: &[Value]) -> Value {
    object(name, json!({ "volumes": volumes }))
}

#[test]
fn a_pod_is_removed_only_after_all_its_volumes_are_fenced() {
    let volumes = [claim("a"), json!({ "name": "b", "ephemeral": {} }), json!({ "projected": {} })];
    let pods = [deleted(pod("db", &volumes), NOW)];
    assert_eq!(Model::new(&pods, &[attachment("a", "n"), attachment("db-b", "n")]).deletions(), "a db-b");
    assert_eq!(Model::new(&pods, &[deleted(attachment("db-b", "n"), NOW)]).deletions(), "");
    assert_eq!(Model::new(&pods, &[attachment("a", "other")]).deletions(), "db");
}

#[test]
fn a_volume_stays_while_any_of_its_pods_must_stay() {
    for staying in [
        pod("tolerant", &[claim("a")]),
        deleted(pod("in-grace", &[claim("a")]), "2026-01-01T00:00:01Z"),
        deleted(pod("mixed", &[claim("a"), claim("foreign")]), NOW),
        deleted(pod("inline", &[claim("a"), json!({ "nfs": {} })]), NOW),
        pod("unreadable", &[claim("refused")]),
    ] {
        let pods = [deleted(pod("db", &[claim("a")]), NOW), staying];
        assert_eq!(Model::new(&pods, &[attachment("a", "n")]).deletions(), "", "{}", pods[1]);
    }
}

#[test]
fn pods_and_attachments_of_others_are_left_alone() {
    let pods = [pod("stateless", &[]), pod("mixed", &[claim("a"), claim("foreign")])].map(|pod| deleted(pod, NOW));
    assert_eq!(Model::new(&pods, &[attachment("foreign", "n")]).deletions(), "");
}

#[test]
fn an_unused_volume_is_fenced_only_while_kubernetes_evicts_from_its_node() {
    let mut job = pod("job", &[claim("a")]);
    job["status"] = json!({ "phase": "Succeeded" });
    let pods = [job];
    let model = || Model::new(&pods, &[attachment("refused", "n"), attachment("a", "n")]);
    assert_eq!(model().deletions(), "a");
    assert_eq!(Model { listed_effect: "NoSchedule", ..model() }.deletions(), "");
    assert_eq!(Model { later_effect: "NoSchedule", ..model() }.deletions(), "");
}
