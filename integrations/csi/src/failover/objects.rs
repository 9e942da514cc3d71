//! The fields of Kubernetes objects that failover reads.

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

/// Kinds of volume through which a pod cannot change what its replacement sees.
const LOCAL_KINDS: [&str; 7] = ["configMap", "downwardAPI", "emptyDir", "hostPath", "image", "projected", "secret"];

#[derive(Deserialize)]
pub struct List<T> {
    pub metadata: Position,
    pub items: Vec<T>,
}

#[derive(Deserialize)]
pub struct Position {
    #[serde(default)]
    pub r#continue: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Metadata {
    pub name: String,
    #[serde(default)]
    pub namespace: String,
    pub uid: String,
    /// When the grace period of a deletion ends.
    pub deletion_timestamp: Option<String>,
}

#[derive(Deserialize)]
pub struct Node {
    pub metadata: Metadata,
    spec: Value,
}

impl Node {
    /// Unlike the Ready condition, this taint is withheld when so many nodes are silent that the fault is probably in
    /// the control plane.
    pub fn is_unreachable(&self) -> bool {
        let mut taints = self.spec["taints"].as_array().into_iter().flatten();
        taints.any(|taint| taint["key"] == "node.kubernetes.io/unreachable" && taint["effect"] == "NoExecute")
    }
}

#[derive(Deserialize)]
pub struct Attachment {
    pub metadata: Metadata,
    pub spec: AttachmentSpec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AttachmentSpec {
    pub attacher: String,
    pub node_name: String,
    pub source: Value,
}

#[derive(Deserialize)]
pub struct Pod {
    pub metadata: Metadata,
    spec: Value,
    #[serde(default)]
    status: Value,
}

pub enum Storage {
    Local,
    Claim(String),
    Other,
}

impl Pod {
    /// Whether a reachable kubelet would have killed the pod by now.
    pub fn is_overdue(&self, now: Timestamp) -> bool {
        let deadline = self.metadata.deletion_timestamp.as_ref().and_then(|text| text.parse::<Timestamp>().ok());
        deadline.is_some_and(|deadline| deadline <= now)
    }

    pub fn has_ended(&self) -> bool {
        matches!(self.status["phase"].as_str(), Some("Succeeded" | "Failed"))
    }

    pub fn storage(&self) -> impl Iterator<Item = Storage> {
        self.spec["volumes"].as_array().into_iter().flatten().map(|volume| {
            if let Some(claim) = volume["persistentVolumeClaim"]["claimName"].as_str() {
                Storage::Claim(claim.to_owned())
            } else if let Some(name) = volume.get("ephemeral").and(volume["name"].as_str()) {
                Storage::Claim(format!("{}-{name}", self.metadata.name))
            } else if LOCAL_KINDS.iter().any(|kind| volume.get(kind).is_some()) {
                Storage::Local
            } else {
                Storage::Other
            }
        })
    }
}
