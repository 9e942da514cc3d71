//! The cluster's events and its audit trail. Both are read from the metadata service, and are not cached.

use super::paging;
use crate::error::{Error, Result};
use crate::http::{Call, Query};
use ashlar_display::log::{Filter, audit_sentence, caller, event_sentence};
use ashlar_display::names::Names;
use ashlar_types::audit;
use ashlar_types::monitoring::EventSeverity;
use axum::Json;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

const FILTER_BYTES_MAX: usize = 2048;

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LogQuery {
    /// Lists only entries with a lower number.
    before: Option<u64>,
    /// The page size, from 1 to 200. The default is 50.
    limit: Option<usize>,
    /// The start of the time range, in seconds since 1970.
    since: Option<u64>,
    /// The end of the time range, which is included.
    until: Option<u64>,
    /// The whole name of a daemon, pool, host, job or volume, or several with commas between them.
    subject: Option<String>,
    /// Text that an entry must contain.
    search: Option<String>,
    /// Only for events: the lowest severity, which is `info`, `warning` or `error`.
    #[param(value_type = Option<String>)]
    severity: Option<EventSeverity>,
    /// Only for the audit trail: text that the caller must contain.
    by: Option<String>,
    /// Only for the audit trail: whether to list the refused changes or the others.
    refused: Option<bool>,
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
    /// The text with display names.
    sentence: String,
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
    /// The change in words, with display names.
    sentence: String,
    /// The caller without ids, such as `alice via api:host1`.
    who: String,
}

impl LogQuery {
    /// Returns the filter, the number below which to search, and the page size.
    fn parts(self) -> Result<(Filter, u64, usize)> {
        let LogQuery { before, limit, since, until, subject, search, severity, by, refused } = self;
        if since.zip(until).is_some_and(|(since, until)| since > until) {
            return Err(Error::invalid("The time range ends before it starts."));
        }
        let texts = [subject, search, by].map(|text| text.filter(|text| !text.is_empty()));
        if texts.iter().flatten().any(|text| text.len() > FILTER_BYTES_MAX) {
            return Err(Error::invalid(format!("A filter can have at most {FILTER_BYTES_MAX} bytes.")));
        }
        let [subject, text, by] = texts;
        let filter = Filter { since, until, subject, text, severity, by, refused };
        Ok((filter, before.unwrap_or(u64::MAX), paging::limit(limit)?))
    }
}

/// Lists the cluster's state changes, newest first. Filters apply to all retained events.
#[utoipa::path(get, path = "/events", params(LogQuery), responses((status = 200, body = Log<Event>)))]
pub async fn list_events(call: Call, Query(query): Query<LogQuery>) -> Result<Json<Log<Event>>> {
    let (filter, before, limit) = query.parts()?;
    if filter.by.is_some() || filter.refused.is_some() {
        return Err(Error::invalid("Only the audit trail can be filtered by caller or outcome."));
    }
    let names = call.admin.monitor.names().await;
    // One more entry shows whether there is another page.
    let search = filter.events(&call.admin.control, &names, before, limit + 1);
    let found = call.admin.monitor.unless_lasting_outage(search).await??;
    let next = found.get(limit).map(|older| older.number + 1);
    let items = found.into_iter().take(limit).map(|event| Event {
        sentence: event_sentence(&event, &names),
        number: event.number,
        at: event.at,
        severity: event.severity.word(),
        kind: event.kind,
        subject: event.subject,
        text: event.message,
    });
    Ok(Json(Log { items: items.collect(), next }))
}

/// Lists the audit trail, newest first. Filters apply to all retained entries.
#[utoipa::path(get, path = "/audit", params(LogQuery), responses((status = 200, body = Log<AuditEntry>)))]
pub async fn list_audit(call: Call, Query(query): Query<LogQuery>) -> Result<Json<Log<AuditEntry>>> {
    let (filter, before, limit) = query.parts()?;
    if filter.severity.is_some() {
        return Err(Error::invalid("Only events can be filtered by severity."));
    }
    let names = call.admin.monitor.names().await;
    let search = filter.audit_entries(&call.admin.control, &names, before, limit + 1);
    let found = call.admin.monitor.unless_lasting_outage(search).await??;
    let next = found.get(limit).map(|older| older.number + 1);
    Ok(Json(Log { items: found.into_iter().take(limit).map(|entry| describe(entry, &names)).collect(), next }))
}

fn describe(entry: audit::AuditEntry, names: &Names) -> AuditEntry {
    let (sentence, who) = (audit_sentence(&entry, names), caller(&entry));
    let change: Value = serde_json::from_str(&entry.what).unwrap_or_default();
    let (action, details) = match change["action"].as_str() {
        Some(action) => (action.to_owned(), change.get("args").map(Value::to_string).unwrap_or_default()),
        None => (String::new(), entry.what),
    };
    AuditEntry {
        number: entry.number,
        at: entry.at,
        by: entry.by,
        action,
        details,
        refused: entry.refused,
        sentence,
        who,
    }
}
