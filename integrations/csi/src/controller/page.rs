//! Pages of lists. A token is the id at which the next page starts, and stays valid if that resource is deleted.

use crate::Result;
use crate::api::Header;
use crate::request::is_id;
use tonic::Status;

/// Returns the page and the next token.
pub fn page<R: AsRef<Header>>(mut rows: Vec<R>, max_entries: i32, token: &str) -> Result<(Vec<R>, String)> {
    let length = match usize::try_from(max_entries) {
        Ok(0) => usize::MAX,
        Ok(length) => length,
        Err(_) => return Err(Status::invalid_argument("max_entries must not be negative")),
    };
    if !token.is_empty() && !is_id(token) {
        return Err(Status::aborted("starting_token is not valid; start again without one"));
    }
    rows.retain(|row| row.as_ref().id.as_str() >= token && !row.as_ref().is_pending());
    rows.sort_by(|a, b| a.as_ref().id.cmp(&b.as_ref().id));
    let next = rows.get(length).map(|row| row.as_ref().id.clone()).unwrap_or_default();
    rows.truncate(length);
    Ok((rows, next))
}
