//! The Kubernetes API, with the address and credentials that every pod is given.

use super::Kubernetes;
use crate::CsiError;
use crate::api::ApiError;
use ashlar_system::secret;
use ashlar_tenant::{Endpoint, SessionError};
use ashlar_types::error_text::reasons;
use hyper::Method;
use serde_json::Value;
use std::env;
use std::path::Path;
use tokio::runtime::Handle;

const CA_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";
const TOKEN_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

pub struct ServiceAccount {
    api: Endpoint,
    runtime: Handle,
}

impl ServiceAccount {
    pub fn open(runtime: Handle) -> Result<ServiceAccount, CsiError> {
        let variable = |variable| env::var(variable).map_err(|_| CsiError::NotInPod { variable });
        let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        // The endpoint's own errors about CAs suggest $OS_CACERT, which does not apply to Kubernetes.
        let api = Endpoint::new(&format!("https://{host}:{port}"), Some(CA_FILE)).map_err(|error| match error {
            SessionError::Authorities { source, .. } => {
                CsiError::File { action: "read CA certificates from", path: CA_FILE.into(), source }
            }
            error => error.into(),
        })?;
        Ok(ServiceAccount { api, runtime })
    }
}

impl Kubernetes for ServiceAccount {
    fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value, ApiError> {
        let failed = |message| ApiError { status: None, message };
        // The kubelet replaces the token before it expires.
        let token = secret::read(Path::new(TOKEN_FILE))
            .map_err(|error| failed(format!("cannot read {TOKEN_FILE}: {error}")))?;
        let bearer = format!("Bearer {token}");
        let reply = self.runtime.block_on(self.api.send(&method, path, &[("authorization", &bearer)], body));
        let reply = reply.map_err(|error| match error {
            SessionError::Untrusted { url, cause } => {
                failed(format!("cannot verify the certificate of {url} with {CA_FILE}: {cause}"))
            }
            error => failed(reasons(&error)),
        })?;
        if reply.status.is_success() {
            return Ok(reply.body);
        }
        Err(match reply.body["message"].as_str() {
            Some(message) => ApiError { status: Some(reply.status.as_u16()), message: message.to_owned() },
            None => failed(format!("{} replied {}", self.api.url, reply.status)),
        })
    }
}
