//! Axum's extractors, with their rejections in the API's error format.

use crate::error::{Error, Result};
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// Keeps a client that never finishes its body from holding a connection.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// A JSON body. Its media type is required, which keeps HTML forms of other sites from sending one.
pub struct Body<T>(pub T);
pub struct Path<T>(pub T);
pub struct Query<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = Error;

    async fn from_request(request: Request, state: &S) -> Result<Self> {
        let parsed = tokio::time::timeout(BODY_TIMEOUT, axum::Json::<T>::from_request(request, state)).await;
        let parsed = parsed.map_err(|_| Error::invalid("The request's body did not arrive in time."))?;
        parsed.map(|json| Body(json.0)).map_err(|rejection| Error::invalid(rejection.body_text()))
    }
}

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let parsed = axum::extract::Path::<T>::from_request_parts(parts, state).await;
        parsed.map(|path| Path(path.0)).map_err(|rejection| Error::invalid(rejection.body_text()))
    }
}

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let parsed = axum::extract::Query::<T>::try_from_uri(&parts.uri);
        parsed.map(|query| Query(query.0)).map_err(|rejection| Error::invalid(rejection.body_text()))
    }
}
