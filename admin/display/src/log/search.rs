//! Searches all retained events or audit entries, from the newest backwards.

use super::{audit_mentions, audit_sentence, caller, event_sentence};
use crate::names::Names;
use ashlar_types::audit::{AuditEntry, AuditPage};
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{EVENT_PAGE_MAX, Event, EventCursor, EventPage, EventSeverity};
use ashlar_wire_control::{ControlClientError, MetadataService};
use std::cell::LazyCell;

/// The metadata service returns this many entries at once.
const AUDIT_PAGE: u64 = 1000;

/// An entry must meet all conditions that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// Seconds since 1970. Both ends are included.
    pub since: Option<u64>,
    pub until: Option<u64>,
    /// The whole name of something that the entry is about, or several alternatives with commas between them.
    pub subject: Option<String>,
    /// A part of the sentence, ignoring case, or an exact part of the stored entry.
    pub text: Option<String>,
    /// The lowest severity of events.
    pub severity: Option<EventSeverity>,
    /// A part of an audit entry's caller, ignoring case.
    pub by: Option<String>,
    pub refused: Option<bool>,
}

impl Filter {
    /// Whether the result depends on display names.
    pub fn needs_names(&self) -> bool {
        self.text.is_some() || self.subject.is_some()
    }

    /// Returns up to `limit` matching events with numbers below `before`, newest first.
    pub async fn events(
        &self,
        service: &dyn MetadataService,
        names: &Names,
        mut before: u64,
        limit: usize,
    ) -> Result<Vec<Event>, ControlClientError> {
        let (mut found, mut step) = (Vec::new(), limit.min(EVENT_PAGE_MAX as usize) as u32);
        while found.len() < limit {
            let request = ControlRequest::EventList { cursor: EventCursor::Before(before), limit: step };
            let page: EventPage = service.call(request).await?;
            (before, step) = (page.events.first().map_or(0, |event| event.number), EVENT_PAGE_MAX);
            let matching = page.events.into_iter().rev().filter(|event| self.selects_event(event, names));
            found.extend(matching.take(limit - found.len()));
            if before <= page.oldest {
                break;
            }
        }
        Ok(found)
    }

    /// Like [`Filter::events`], for the audit trail. It does not stop at `since`, because a clock may have gone back.
    pub async fn audit_entries(
        &self,
        service: &dyn MetadataService,
        names: &Names,
        before: u64,
        limit: usize,
    ) -> Result<Vec<AuditEntry>, ControlClientError> {
        let end: AuditPage = service.call(ControlRequest::AuditList { after: u64::MAX }).await?;
        let mut last = end.newest.min(before.saturating_sub(1));
        let (mut found, mut step) = (Vec::new(), AUDIT_PAGE.min(limit as u64));
        while found.len() < limit && last > 0 {
            let after = last.saturating_sub(step);
            let mut page: AuditPage = service.call(ControlRequest::AuditList { after }).await?;
            page.entries.retain(|entry| entry.number <= last);
            if (page.entries.len() as u64) < last - after {
                let older = self.sparse_entries(service, names, last, limit - found.len()).await?;
                found.extend(older.into_iter().rev());
                break;
            }
            (last, step) = (after, AUDIT_PAGE);
            let matching = page.entries.into_iter().rev().filter(|entry| self.selects_entry(entry, names));
            found.extend(matching.take(limit - found.len()));
        }
        Ok(found)
    }

    /// Returns the newest matches up to entry `last`, oldest first. Where the trail has gaps, only reading forwards
    /// skips them without a request for each thousand numbers.
    async fn sparse_entries(
        &self,
        service: &dyn MetadataService,
        names: &Names,
        last: u64,
        limit: usize,
    ) -> Result<Vec<AuditEntry>, ControlClientError> {
        let (mut found, mut after) = (Vec::new(), 0);
        while after < last {
            let page: AuditPage = service.call(ControlRequest::AuditList { after }).await?;
            after = page.entries.last().map_or(last, |entry| entry.number);
            let entries = page.entries.into_iter().rev().filter(|entry| entry.number <= last);
            let newest = Vec::from_iter(entries.filter(|entry| self.selects_entry(entry, names)).take(limit));
            found.extend(newest.into_iter().rev());
            found.drain(..found.len().saturating_sub(limit));
        }
        Ok(found)
    }

    pub fn selects_event(&self, event: &Event, names: &Names) -> bool {
        // The subject of such an event is a job or a peer, and its volume is only in the message.
        let is_of_volume = |name: &str| match name.contains('/') {
            true => has_name(&event_sentence(event, names), name),
            false => has_name(&event.message, &format!("volume {name}")),
        };
        let is_about = |all: &String| all.split(',').any(|name| name == event.subject || is_of_volume(name));
        let has_text = |text: &String| {
            has(&event.kind, text) || event.message.contains(text) || has(&event_sentence(event, names), text)
        };
        self.covers(event.at)
            && self.severity.is_none_or(|lowest| event.severity >= lowest)
            && self.subject.as_ref().is_none_or(is_about)
            && self.text.as_ref().is_none_or(has_text)
    }

    pub(super) fn selects_entry(&self, entry: &AuditEntry, names: &Names) -> bool {
        let sentence = LazyCell::new(|| audit_sentence(entry, names));
        // A sentence names only the first few items of a list.
        let stored = LazyCell::new(|| format!("{}\n{}", entry.what, audit_mentions(entry)));
        let named = LazyCell::new(|| names.replace_in_history(&stored));
        let is_about = |all: &String| all.split(',').any(|name| has_name(&stored, name) || has_name(&named, name));
        let has_text = |text: &String| {
            entry.by.contains(text)
                || entry.what.contains(text)
                || has(&sentence, text)
                || (sentence.contains(" more") && named.contains(text))
        };
        self.covers(entry.at)
            && self.refused.is_none_or(|refused| refused == entry.refused)
            && self.by.as_ref().is_none_or(|by| has(&entry.by, by) || has(&caller(entry), by))
            && self.subject.as_ref().is_none_or(is_about)
            && self.text.as_ref().is_none_or(has_text)
    }

    fn covers(&self, at: u64) -> bool {
        (self.since.unwrap_or(0)..=self.until.unwrap_or(u64::MAX)).contains(&at)
    }
}

fn has(text: &str, part: &str) -> bool {
    text.to_lowercase().contains(&part.to_lowercase())
}

/// `db` is in `db@monday`, and `acme` in `acme/db`. `db` is not in `db-2` or `acme/db`, and is never a JSON key.
fn has_name(text: &str, name: &str) -> bool {
    let continues = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-');
    !name.is_empty()
        && text.match_indices(name).any(|(start, _)| {
            let (before, after) = (&text[..start], &text[start + name.len()..]);
            !before.ends_with(|c| continues(c) || matches!(c, '.' | '/'))
                && !after.trim_start_matches('.').starts_with(continues)
                && !after.starts_with("\":")
        })
}
