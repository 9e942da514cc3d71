//! A session for the threads of the CSI controller.

use super::ApiError;
use ashlar_tenant::{Session, SessionError};
use ashlar_types::error_text::reasons;
use hyper::{Method, StatusCode};
use serde_json::Value;
use tokio::runtime::Handle;

#[derive(Debug)]
pub struct BlockingSession {
    session: Session,
    runtime: Handle,
}

impl BlockingSession {
    /// Signs in with the `OS_*` variables.
    pub fn open(runtime: Handle) -> Result<BlockingSession, SessionError> {
        let session = runtime.block_on(Session::open())?;
        Ok(BlockingSession { session, runtime })
    }

    pub fn project_id(&self) -> &str {
        &self.session.project_id
    }

    pub fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value, ApiError> {
        let reply = self.runtime.block_on(self.session.exchange(method, path, body)).map_err(|error| {
            let status = match &error {
                // A 404 of the identity service must not be taken for a deleted volume.
                SessionError::SignIn { status, .. } if *status == StatusCode::UNAUTHORIZED => Some(status.as_u16()),
                _ => None,
            };
            ApiError { status, message: reasons(&error) }
        })?;
        match reply.status {
            status if status.is_success() => Ok(reply.body),
            // A proxy without a route also sends 404, which would pass for a completed deletion or fence.
            StatusCode::NOT_FOUND if reply.body.get("itemNotFound").is_none() => {
                Err(ApiError { status: None, message: format!("the 404 reply for {path} is not from the volume API") })
            }
            status => Err(ApiError {
                status: Some(status.as_u16()),
                message: SessionError::Refused { status, message: reply.message() }.to_string(),
            }),
        }
    }
}
