//! Completes the eviction of pods from unreachable nodes.
//!
//! Kubernetes decides when a pod must leave, but then waits for the node to confirm, because the pod may still be
//! writing. Detaching an Ashlar volume fences the node, so that confirmation is not needed. The out-of-service taint
//! would also release the node's other volumes, which may have no fence.
//!
//! Each round starts from the state in Kubernetes, so a controller can be killed or run twice.

mod objects;
mod service_account;
#[cfg(test)]
mod tests;

pub use service_account::ServiceAccount;

use crate::api::{ApiError, optional};
use crate::{DRIVER_NAME, Result};
use hyper::Method;
use jiff::Timestamp;
use objects::{Attachment, List, Metadata, Node, Pod, Storage};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::time::Duration;
use tonic::Status;

const INTERVAL: Duration = Duration::from_secs(10);
const PAGE_ITEMS: usize = 200;
const NODES: &str = "/api/v1/nodes";
const ATTACHMENTS: &str = "/apis/storage.k8s.io/v1/volumeattachments";

/// An authenticated connection to the Kubernetes API.
pub trait Kubernetes {
    fn send(&self, method: Method, path: &str, body: &Value) -> std::result::Result<Value, ApiError>;
}

#[derive(Debug)]
pub struct Failover<K>(pub K);

/// A pod that uses Ashlar volumes.
struct User {
    pod: Pod,
    /// The names of their PersistentVolumes.
    volumes: Vec<String>,
    may_leave: bool,
}

impl User {
    fn uses(&self, attachment: &Attachment) -> bool {
        self.volumes.iter().any(|name| attachment.spec.source["persistentVolumeName"] == *name)
    }
}

impl<K: Kubernetes> Failover<K> {
    pub fn run(&self) -> ! {
        loop {
            if let Err(error) = self.round(Timestamp::now()) {
                tracing::warn!(error = error.message(), "cannot look for volumes on unreachable nodes");
            }
            std::thread::sleep(INTERVAL);
        }
    }

    fn round(&self, now: Timestamp) -> Result<()> {
        let mut nodes: Vec<Node> = self.list(NODES, "")?;
        nodes.retain(Node::is_unreachable);
        if nodes.is_empty() {
            return Ok(());
        }
        let attachments: Vec<Attachment> = self.list(ATTACHMENTS, "")?;
        for node in nodes.iter().map(|node| &node.metadata.name) {
            let own = attachments.iter().filter(|one| one.spec.attacher == DRIVER_NAME && one.spec.node_name == *node);
            if let Err(error) = self.release(node, &Vec::from_iter(own), now) {
                tracing::warn!(node, error = error.message(), "cannot release the volumes of an unreachable node");
            }
        }
        Ok(())
    }

    fn release(&self, node: &str, attachments: &[&Attachment], now: Timestamp) -> Result<()> {
        let mut users = Vec::new();
        for pod in self.list::<Pod>("/api/v1/pods", &format!("spec.nodeName={node}"))? {
            users.extend(self.user(pod, now)?);
        }
        // The node may have returned during those requests, and have new pods.
        if !self.get::<Node>(&format!("{NODES}/{node}"))?.is_unreachable() {
            return Ok(());
        }
        for attachment in attachments.iter().filter(|one| one.metadata.deletion_timestamp.is_none()) {
            if users.iter().all(|user| user.may_leave || !user.uses(attachment)) {
                self.delete(node, ATTACHMENTS, &attachment.metadata);
            }
        }
        // The attacher's finalizer keeps an attachment until the node is fenced. A StatefulSet replaces a pod as soon as
        // it is gone, and a shared volume would let the replacement start beside the old writer.
        for user in users.iter().filter(|user| user.may_leave && !attachments.iter().any(|one| user.uses(one))) {
            let pod = &user.pod.metadata;
            self.delete(node, &format!("/api/v1/namespaces/{}/pods", pod.namespace), pod);
        }
        Ok(())
    }

    fn user(&self, pod: Pod, now: Timestamp) -> Result<Option<User>> {
        let (mut volumes, mut may_leave) = (Vec::new(), pod.is_overdue(now));
        if pod.has_ended() && !may_leave {
            return Ok(None);
        }
        for storage in pod.storage() {
            let own = match storage {
                Storage::Local => continue,
                Storage::Claim(name) => optional(self.own_volume(&pod.metadata.namespace, &name))?.flatten(),
                Storage::Other => None,
            };
            may_leave &= own.is_some();
            volumes.extend(own);
        }
        Ok((!volumes.is_empty()).then_some(User { pod, volumes, may_leave }))
    }

    /// The name of a claim's PersistentVolume, if this driver provides it.
    fn own_volume(&self, namespace: &str, claim: &str) -> Result<Option<String>> {
        let claim = utf8_percent_encode(claim, NON_ALPHANUMERIC);
        let claim: Value = self.get(&format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{claim}"))?;
        let Some(name) = claim["spec"]["volumeName"].as_str() else { return Ok(None) };
        let escaped = utf8_percent_encode(name, NON_ALPHANUMERIC);
        let volume: Value = self.get(&format!("/api/v1/persistentvolumes/{escaped}"))?;
        Ok((volume["spec"]["csi"]["driver"] == DRIVER_NAME).then(|| name.to_owned()))
    }

    /// A refusal, for example by an admission webhook, must not delay the node's other pods.
    fn delete(&self, node: &str, collection: &str, object: &Metadata) {
        let path = format!("{collection}/{}", object.name);
        // A replacement has the same name.
        let options = json!({ "gracePeriodSeconds": 0, "preconditions": { "uid": object.uid } });
        match self.0.send(Method::DELETE, &path, &options) {
            Ok(_) => tracing::info!(node, path, "deleted an object of an unreachable node"),
            Err(ApiError { status: Some(404 | 409), .. }) => {}
            Err(error) => {
                tracing::warn!(node, path, error = error.message, "cannot delete an object of an unreachable node");
            }
        }
    }

    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        serde_json::from_value(self.0.send(Method::GET, path, &Value::Null)?)
            .map_err(|error| Status::internal(format!("Kubernetes sent an invalid reply for {path}: {error}")))
    }

    fn list<T: DeserializeOwned>(&self, path: &str, selector: &str) -> Result<Vec<T>> {
        let (mut items, mut token) = (Vec::new(), String::new());
        loop {
            let [selector, start] = [selector, &token].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
            let page: List<T> =
                self.get(&format!("{path}?limit={PAGE_ITEMS}&fieldSelector={selector}&continue={start}"))?;
            items.extend(page.items);
            token = page.metadata.r#continue;
            if token.is_empty() {
                return Ok(items);
            }
        }
    }
}
