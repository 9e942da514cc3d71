//! JSON in, refusals out.

use crate::core::Fault;
use crate::service::ChangeError;
use axum::Json;
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};
use serde_path_to_error::Segment;

/// The body of a request, read into a `T` whose `Deserialize` knows what is allowed. Everything else is a 400 that says what is wrong.
#[derive(Clone, Debug)]
pub struct Body<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = Fault;

    async fn from_request(request: Request, state: &S) -> Result<Body<T>, Fault> {
        let kind = request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
        let is_json = kind.is_none_or(|kind| {
            let kind = kind.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
            kind.eq_ignore_ascii_case(b"application/json") || kind.ends_with(b"+json")
        });
        if !is_json {
            return Err(Fault::new(415, "Unsupported Content-Type. It must be application/json."));
        }
        let bytes = Bytes::from_request(request, state).await.map_err(|rejection| match rejection.status() {
            StatusCode::PAYLOAD_TOO_LARGE => Fault::new(413, "Request is too large."),
            _ => Fault::bad_request("The request body is incomplete."),
        })?;
        let mut json = serde_json::Deserializer::from_slice(&bytes);
        let body = serde_path_to_error::deserialize(&mut json).map_err(refusal)?;
        json.end().map_err(|error| Fault::bad_request(format!("Invalid input: {error}.")))?;
        Ok(Body(body))
    }
}

/// Begins as Cinder's refusals by its schemas do, with the innermost field: scripts look for that.
pub(super) fn refusal(error: serde_path_to_error::Error<serde_json::Error>) -> Fault {
    let field = error.path().iter().rev().find_map(|segment| match segment {
        Segment::Map { key } => Some(key),
        _ => None,
    });
    let why = error.inner();
    match field.filter(|_| why.is_data()) {
        // Bounded: a key may be as long as a body.
        Some(field) => Fault::bad_request(format!("Invalid input for field/attribute {field:.255}. {why}.")),
        None => Fault::bad_request(format!("Invalid input: {why}.")),
    }
}

/// An answer without a body.
#[derive(Clone, Copy, Debug)]
pub struct NoContent(pub u16);

impl IntoResponse for NoContent {
    fn into_response(self) -> Response {
        StatusCode::from_u16(self.0).expect("a status of HTTP").into_response()
    }
}

impl IntoResponse for Fault {
    fn into_response(self) -> Response {
        let mut content = Map::new();
        content.insert("code".into(), self.code.into());
        content.insert("message".into(), self.message.clone().into());
        if self.code == 413 {
            content.insert("retryAfter".into(), "0".into());
        }
        let body: Map<String, Value> = [(self.name().to_owned(), Value::Object(content))].into_iter().collect();
        let status = StatusCode::from_u16(self.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, Json(body)).into_response()
    }
}

impl IntoResponse for ChangeError {
    fn into_response(self) -> Response {
        Fault::from(self).into_response()
    }
}

/// For a field that may be null, which is something else than absent.
pub(super) fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::<T>::deserialize(deserializer).map(Some)
}
