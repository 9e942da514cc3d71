//! Why the plugin cannot start or serve.

use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum CsiError {
    #[error("cannot {action} {}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot start threads")]
    Runtime(#[source] io::Error),
    #[error("failover works only in a Kubernetes pod, but {variable} is not set")]
    NotInPod { variable: &'static str },
    #[error(transparent)]
    Session(#[from] ashlar_tenant::SessionError),
}
