//! The cluster's events and its audit trail. Both are read from the metadata service, and are not cached.

use super::paging;
use crate::error::Result;
use crate::http::{Call, Query};
use ashlar_types::audit::{self, AuditPage};
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{EventCursor, EventPage};
use axum::Json;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Cursor {
    /// Lists only entries with a lower number.
    before: Option<u64>,
    /// The page size, from 1 to 200. The default is 50.
    limit: Option<usize>,
}

#[derive(Serialize, ToSchema)]
pub struct Log<T> {
    items: Vec<T>,
    /// The value of `before` for the next page, or null on the last one.
    next: Option<u64>,
}

#[derive(Serialize, ToSchema)]
pub struct Event {
    number: u64,
    at: u64,
    /// `info`, `warning` or `error`.
    severity: &'static str,
    kind: String,
    subject: String,
    text: String,
}

#[derive(Serialize, ToSchema)]
pub struct AuditEntry {
    number: u64,
    at: u64,
    by: String,
    /// Empty in entries of older versions.
    action: String,
    /// The action's arguments as JSON text, or the free text of an older version.
    details: String,
    refused: bool,
}

/// Lists the cluster's state changes, newest first.
#[utoipa::path(get, path = "/events", params(Cursor), responses((status = 200, body = Log<Event>)))]
pub async fn list_events(call: Call, Query(cursor): Query<Cursor>) -> Result<Json<Log<Event>>> {
    let limit = paging::limit(cursor.limit)? as u32;
    let cursor = cursor.before.map_or(EventCursor::NEWEST, EventCursor::Before);
    let fetch = call.admin.control.call(ControlRequest::EventList { cursor, limit });
    let page: EventPage = call.admin.monitor.unless_lasting_outage(fetch).await??;
    let next = page.events.first().map(|event| event.number).filter(|number| *number > page.oldest);
    let items = page.events.into_iter().rev().map(|event| Event {
        number: event.number,
        at: event.at,
        severity: event.severity.word(),
        kind: event.kind,
        subject: event.subject,
        text: event.message,
    });
    Ok(Json(Log { items: items.collect(), next }))
}

/// Lists the audit trail, newest first.
#[utoipa::path(get, path = "/audit", params(Cursor), responses((status = 200, body = Log<AuditEntry>)))]
pub async fn list_audit(call: Call, Query(cursor): Query<Cursor>) -> Result<Json<Log<AuditEntry>>> {
    let limit = paging::limit(cursor.limit)?;
    let last = audit_after(&call, u64::MAX).await?.newest.min(cursor.before.unwrap_or(u64::MAX).saturating_sub(1));
    // One more entry shows whether there is another page.
    let page = audit_after(&call, last.saturating_sub(limit as u64 + 1)).await?;
    let mut entries = page.entries.into_iter().filter(|entry| entry.number <= last).rev();
    let items: Vec<AuditEntry> = entries.by_ref().take(limit).map(describe).collect();
    Ok(Json(Log { items, next: entries.next().map(|older| older.number + 1) }))
}

async fn audit_after(call: &Call, after: u64) -> Result<AuditPage> {
    let fetch = call.admin.control.call(ControlRequest::AuditList { after });
    Ok(call.admin.monitor.unless_lasting_outage(fetch).await??)
}

fn describe(entry: audit::AuditEntry) -> AuditEntry {
    let change: Value = serde_json::from_str(&entry.what).unwrap_or_default();
    let (action, details) = match change["action"].as_str() {
        Some(action) => (action.to_owned(), change.get("args").map(Value::to_string).unwrap_or_default()),
        None => (String::new(), entry.what),
    };
    AuditEntry { number: entry.number, at: entry.at, by: entry.by, action, details, refused: entry.refused }
}
