//! A session for the threads of the CSI controller.

use super::{Openrc, Session, TenantError};
use crate::error::reasons;
use ashlar_csi::{ApiError, Method, Transport};
use hyper::StatusCode;
use serde_json::Value;
use std::fmt;
use tokio::runtime::Handle;

pub struct BlockingSession {
    session: Session,
    runtime: Handle,
}

impl BlockingSession {
    /// Signs in with the `OS_*` variables.
    pub fn open(runtime: Handle) -> Result<BlockingSession, TenantError> {
        let session = runtime.block_on(Session::open(&Openrc::from_environment()))?;
        Ok(BlockingSession { session, runtime })
    }
}

impl Transport for BlockingSession {
    fn project_id(&self) -> &str {
        &self.session.project_id
    }

    fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value, ApiError> {
        let answer = self.runtime.block_on(self.session.exchange(method, path, body)).map_err(|error| {
            let status = match &error {
                // A 404 of the identity service must not be taken for a deleted volume.
                TenantError::SignIn { status, .. } if *status == StatusCode::UNAUTHORIZED => Some(status.as_u16()),
                _ => None,
            };
            ApiError { status, message: reasons(&error) }
        })?;
        match answer.status {
            status if status.is_success() => Ok(answer.body),
            // A proxy without a route also sends 404, which would pass for a completed deletion or fence.
            StatusCode::NOT_FOUND if answer.body.get("itemNotFound").is_none() => {
                Err(ApiError { status: None, message: format!("the 404 reply for {path} is not from the volume API") })
            }
            status => Err(ApiError {
                status: Some(status.as_u16()),
                message: TenantError::Refused { status, message: answer.message() }.to_string(),
            }),
        }
    }
}

impl fmt::Debug for BlockingSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlockingSession").field("project_id", &self.session.project_id).finish_non_exhaustive()
    }
}
