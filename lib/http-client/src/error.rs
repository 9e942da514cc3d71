//! Why a request got no complete response.

use crate::proxy::InvalidProxy;
use rustls::CertificateError;
use std::error::Error;
use std::io;
use std::time::Duration;

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;

/// The messages omit the URL, which may hold a secret. The caller names the service.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The request was not sent. After any other error it may have taken effect.
    #[error(transparent)]
    Proxy(#[from] InvalidProxy),
    #[error(transparent)]
    NoResponse(BoxError),
    #[error(transparent)]
    Incomplete(BoxError),
    #[error("the response is too large")]
    TooLarge,
    #[error("timed out")]
    Timeout(Duration),
}

impl HttpError {
    /// Why the server's certificate was rejected, if that is the cause.
    pub fn certificate_error(&self) -> Option<&CertificateError> {
        let mut error: &(dyn Error + 'static) = self;
        loop {
            if let Some(rustls::Error::InvalidCertificate(cause)) = error.downcast_ref() {
                return Some(cause);
            }
            // The `source` of an I/O error skips the error that it wraps.
            error = match error.downcast_ref::<io::Error>() {
                Some(wrapper) => wrapper.get_ref()?,
                None => error.source()?,
            };
        }
    }
}

/// Fails with [`HttpError::Timeout`] if `step` takes longer than `timeout`.
pub async fn within<T>(timeout: Duration, step: impl Future<Output = Result<T, HttpError>>) -> Result<T, HttpError> {
    tokio::time::timeout(timeout, step).await.unwrap_or(Err(HttpError::Timeout(timeout)))
}
