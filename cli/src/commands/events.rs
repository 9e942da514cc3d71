//! `ashlar events`: prints and follows the cluster's history of state changes.

use super::time::utc;
use crate::args::{EventsArgs, LowestSeverity};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note, print_to_reader, to_value};
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{EVENT_PAGE_MAX, Event, EventCursor, EventPage, EventSeverity};
use ashlar_wire_control::ControlClientError;
use std::time::Duration;

const FOLLOW_PERIOD: Duration = Duration::from_millis(500);

pub async fn run(control: &Control, args: &EventsArgs, as_json: bool) -> Result<Output, CliError> {
    let newest = page(control, EventCursor::NEWEST).await?;
    let seen = newest.events.last().cloned();
    let past = past_events(control, args, newest).await?;
    if !args.follow {
        let lines: Vec<String> = past.iter().map(line).collect();
        return Ok(Output::new(if lines.is_empty() { "no events".into() } else { lines.join("\n") }, past));
    }
    if print(&past, as_json)? {
        tokio::spawn(control.client().clone().keep_renewed());
        tokio::select! {
            ended = follow(control, args, seen, as_json) => ended?,
            asked = crate::daemon::asked_to_end() => asked?,
        }
    }
    Ok(Output::silent())
}

/// Pages backwards until enough events match, and returns them oldest first.
async fn past_events(control: &Control, args: &EventsArgs, mut current: EventPage) -> Result<Vec<Event>, CliError> {
    let mut found = Vec::new();
    while let Some(first) = current.events.first().map(|event| event.number) {
        found.extend(current.events.into_iter().rev().filter(|event| is_selected(args, event)));
        if found.len() >= args.last || first <= current.oldest {
            break;
        }
        current = page(control, EventCursor::Before(first)).await?;
    }
    found.truncate(args.last);
    found.reverse();
    Ok(found)
}

/// Outlasts outages of the metadata service, and ends when the reader has gone.
async fn follow(control: &Control, args: &EventsArgs, mut seen: Option<Event>, as_json: bool) -> Result<(), CliError> {
    let mut is_in_outage = false;
    loop {
        tokio::time::sleep(FOLLOW_PERIOD).await;
        match next_events(control, &mut seen).await {
            Ok(mut events) => {
                is_in_outage = false;
                events.retain(|event| is_selected(args, event));
                if !print(&events, as_json)? {
                    return Ok(());
                }
            }
            Err(CliError::Control(
                outage @ (ControlClientError::Unreachable { .. } | ControlClientError::Rollback(_)),
            )) => {
                if !std::mem::replace(&mut is_in_outage, true) {
                    note(&format!("{outage}; trying again"));
                }
            }
            Err(failure) => return Err(failure),
        }
    }
}

/// Reads the last seen event again, because a restore of the metadata reuses numbers.
async fn next_events(control: &Control, seen: &mut Option<Event>) -> Result<Vec<Event>, CliError> {
    let after = seen.as_ref().map_or(0, |event| event.number.saturating_sub(1));
    let EventPage { mut events, oldest, .. } = page(control, EventCursor::After(after)).await?;
    let newest = events.last().cloned();
    match seen.as_ref() {
        None => {}
        Some(last) if events.first() == Some(last) => drop(events.remove(0)),
        Some(last) if oldest > last.number => {
            note(&format!("the cluster has already discarded the events before number {oldest}"));
        }
        Some(last) => {
            let since = last.at;
            events = page(control, EventCursor::NEWEST).await?.events;
            note("the metadata was restored from a backup, so event numbers may repeat");
            *seen = events.last().cloned();
            events.retain(|event| event.at >= since);
            return Ok(events);
        }
    }
    *seen = newest;
    Ok(events)
}

async fn page(control: &Control, cursor: EventCursor) -> Result<EventPage, CliError> {
    control.call(ControlRequest::EventList { cursor, limit: EVENT_PAGE_MAX }).await
}

fn is_selected(args: &EventsArgs, event: &Event) -> bool {
    let lowest = match args.severity {
        LowestSeverity::Info => EventSeverity::Info,
        LowestSeverity::Warning => EventSeverity::Warning,
        LowestSeverity::Error => EventSeverity::Error,
    };
    event.severity >= lowest && args.subject.as_ref().is_none_or(|subject| *subject == event.subject)
}

/// The columns have fixed widths, so that later lines align with earlier ones.
fn line(event: &Event) -> String {
    format!("{}  {:7}  {:24}  {}", utc(event.at), event.severity.word(), event.kind, event.message)
}

/// Returns whether standard output still has a reader.
fn print(events: &[Event], as_json: bool) -> Result<bool, CliError> {
    let lines: Vec<String> =
        events.iter().map(|event| if as_json { to_value(event).to_string() } else { line(event) }).collect();
    print_to_reader(&lines.join("\n"))
        .map_err(|source| CliError::System { what: "cannot write to standard output", source })
}
