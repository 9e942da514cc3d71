//! The Kubernetes API, with the address and credentials that every pod is given.

use crate::error::{CliError, reasons};
use crate::tenant::Http;
use ashlar_csi::{ApiError, Kubernetes, Method};
use serde_json::Value;
use std::path::Path;
use std::{env, fs};
use tokio::runtime::Handle;

const CA_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";
const TOKEN_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

pub struct ServiceAccount {
    http: Http,
    runtime: Handle,
}

impl ServiceAccount {
    pub fn open(config: &Path, runtime: Handle) -> Result<ServiceAccount, CliError> {
        let variable = |name| {
            let reason = format!("failover works only in a Kubernetes pod, but {name} is not set");
            env::var(name).map_err(|_| CliError::Config { path: config.to_owned(), reason })
        };
        let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        Ok(ServiceAccount { http: Http::new(&format!("https://{host}:{port}"), Some(CA_FILE))?, runtime })
    }
}

impl Kubernetes for ServiceAccount {
    fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value, ApiError> {
        let failed = |message| ApiError { status: None, message };
        // The kubelet replaces the token before it expires.
        let token =
            fs::read_to_string(TOKEN_FILE).map_err(|error| failed(format!("cannot read {TOKEN_FILE}: {error}")))?;
        let bearer = format!("Bearer {}", token.trim());
        let answer = self.runtime.block_on(self.http.send(&method, path, &[("authorization", &bearer)], body));
        let answer = answer.map_err(|error| failed(reasons(&error)))?;
        if answer.status.is_success() {
            return Ok(answer.body);
        }
        Err(match answer.body["message"].as_str() {
            Some(message) => ApiError { status: Some(answer.status.as_u16()), message: message.to_owned() },
            None => failed(format!("{} replied {}", self.http.url, answer.status)),
        })
    }
}
