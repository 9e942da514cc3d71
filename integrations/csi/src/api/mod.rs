//! A typed client of the volume API.

mod resources;
mod session;

pub use resources::*;
pub use session::BlockingSession;

use crate::Result;
use crate::request::is_id;
use crate::wait::{TIMEOUT, wait_for};
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tonic::{Code, Status};

const PAGE_ROWS: usize = 200;

#[derive(Debug)]
pub struct ApiError {
    /// The HTTP status, if there was a response.
    pub status: Option<u16>,
    pub message: String,
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Status {
        let code = match error.status {
            // Arguments are checked before they are sent, and the API also reports a wrong state as 400.
            Some(400 | 409) => Code::FailedPrecondition,
            Some(401) => Code::Unauthenticated,
            Some(403) => Code::PermissionDenied,
            Some(404) => Code::NotFound,
            Some(413) => Code::ResourceExhausted,
            _ => Code::Unavailable,
        };
        Status::new(code, error.message)
    }
}

#[derive(Debug)]
pub struct Api(pub BlockingSession);

impl Api {
    /// Returns the field `key` of the response.
    pub fn read<T: DeserializeOwned>(&self, path: &str, key: &str) -> Result<T> {
        field(&self.0.send(Method::GET, path, &Value::Null)?, key)
    }

    pub fn get<R: Resource>(&self, id: &str) -> Result<R> {
        self.read(&path::<R>(id)?, R::KIND)
    }

    pub fn find<R: Resource>(&self, id: &str) -> Result<Option<R>> {
        optional(self.get(id))
    }

    pub fn list<R: Resource>(&self, filter: Option<(&str, &str)>) -> Result<Vec<R>> {
        let kinds = format!("{}s", R::KIND);
        let filter = filter.map(|(key, value)| format!("&{key}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)));
        let first = format!("/{kinds}/detail?limit={PAGE_ROWS}{}", filter.unwrap_or_default());
        let (mut rows, mut path) = (Vec::new(), first.clone());
        loop {
            let page: Vec<Value> = optional(self.read(&path, &kinds))?
                .ok_or_else(|| Status::unavailable(format!("the list of {kinds} changed while it was read")))?;
            for row in &page {
                rows.push(parse(row, R::KIND)?);
            }
            let Some(last) = page.get(PAGE_ROWS - 1) else { return Ok(rows) };
            path = format!("{first}&marker={}", field::<String>(last, "id")?);
        }
    }

    /// Returns the new resource's id.
    pub fn create<R: Resource>(&self, fields: Value) -> Result<String> {
        let response = self.0.send(Method::POST, &format!("/{}s", R::KIND), &json!({ R::KIND: fields }))?;
        let id: String = field(&response[R::KIND], "id")?;
        tracing::info!(kind = R::KIND, id, "created");
        Ok(id)
    }

    pub fn update<R: Resource>(&self, id: &str, fields: Value) -> Result<()> {
        self.0.send(Method::PUT, &path::<R>(id)?, &json!({ R::KIND: fields }))?;
        Ok(())
    }

    pub fn act<R: Resource>(&self, id: &str, action: &str, arguments: Value) -> Result<()> {
        self.0.send(Method::POST, &format!("{}/action", path::<R>(id)?), &json!({ action: arguments }))?;
        Ok(())
    }

    pub fn remove_metadata<R: Resource>(&self, id: &str, key: &str) -> Result<()> {
        self.0.send(Method::DELETE, &format!("{}/metadata/{key}", path::<R>(id)?), &Value::Null)?;
        Ok(())
    }

    /// Succeeds if the resource is already gone.
    pub fn delete<R: Resource>(&self, id: &str) -> Result<()> {
        optional(self.0.send(Method::DELETE, &path::<R>(id)?, &Value::Null).map_err(Status::from))?;
        tracing::info!(kind = R::KIND, id, "deleted");
        Ok(())
    }

    /// Waits until the resource is no longer being created, extended or deleted.
    pub fn settled<R: Resource>(&self, id: &str) -> Result<R> {
        wait_for(&format!("{} {id}", R::KIND), TIMEOUT, || {
            let row: Value = self.read(&path::<R>(id)?, R::KIND)?;
            let is_busy = matches!(row["status"].as_str(), Some("creating" | "extending" | "deleting"));
            (!is_busy).then(|| parse(&row, R::KIND)).transpose()
        })
    }

    /// Why an accepted request for this resource failed.
    pub fn failure(&self, id: &str) -> String {
        let messages: Value = self.read(&format!("/messages?resource_uuid={id}"), "messages").unwrap_or_default();
        messages[0]["user_message"].as_str().unwrap_or("see the log of the volume API").to_owned()
    }
}

pub fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.code() == Code::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn path<R: Resource>(id: &str) -> Result<String> {
    if !is_id(id) {
        return Err(Status::not_found(format!("{} {id:?} does not exist", R::KIND)));
    }
    Ok(format!("/{}s/{id}", R::KIND))
}

fn field<T: DeserializeOwned>(object: &Value, key: &str) -> Result<T> {
    parse(&object[key], key)
}

fn parse<T: DeserializeOwned>(value: &Value, what: &str) -> Result<T> {
    T::deserialize(value).map_err(|error| Status::unavailable(format!("the volume API sent no valid {what}: {error}")))
}
