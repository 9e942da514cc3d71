//! `ashlar events`: prints and follows the cluster's history of state changes.

use crate::args::{EventsArgs, LowestSeverity};
use crate::commands::time::local;
use crate::control::Control;
use crate::error::CliError;
use crate::names::logs;
use crate::output::{Output, columns, note, print_to_reader, to_value, wrap};
use ashlar_display::log::{Filter, event_sentence};
use ashlar_display::names::Names;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{EVENT_PAGE_MAX, Event, EventCursor, EventPage, EventSeverity};
use ashlar_wire_control::ControlClientError;
use serde::Serialize;
use std::time::Duration;

const FOLLOW_PERIOD: Duration = Duration::from_millis(500);

#[derive(Serialize)]
struct Listed {
    #[serde(flatten)]
    event: Event,
    sentence: String,
}

pub async fn run(control: &Control, args: &EventsArgs, as_json: bool) -> Result<Output, CliError> {
    let lowest = match args.severity {
        LowestSeverity::Info => EventSeverity::Info,
        LowestSeverity::Warning => EventSeverity::Warning,
        LowestSeverity::Error => EventSeverity::Error,
    };
    let filter = Filter { severity: Some(lowest), ..args.filter.filter()? };
    let seen = page(control, EventCursor::NEWEST).await?.events.pop();
    let names = logs::for_search(control, &filter).await?;
    let before = seen.as_ref().map_or(0, |event| event.number) + 1;
    let mut past = filter.events(control, &names, before, args.last).await?;
    past.reverse();
    let past = describe(control, &filter, names, past).await;
    if !args.follow {
        let lines: Vec<String> = past.iter().map(line).collect();
        return Ok(Output::new(if lines.is_empty() { "no events".into() } else { lines.join("\n") }, past));
    }
    if print(&past, as_json)? {
        tokio::spawn(control.client().clone().keep_renewed());
        tokio::select! {
            ended = follow(control, &filter, seen, as_json) => ended?,
            asked = crate::daemon::asked_to_end() => asked?,
        }
    }
    Ok(Output::silent())
}

async fn describe(control: &Control, filter: &Filter, mut names: Names, events: Vec<Event>) -> Vec<Listed> {
    logs::fetch(control, &mut names, events.iter().map(|event| event.message.clone())).await;
    let selected = events.into_iter().filter(|event| filter.selects_event(event, &names));
    selected.map(|event| Listed { sentence: event_sentence(&event, &names), event }).collect()
}

/// Outlasts outages of the metadata service, and ends when the reader has gone.
async fn follow(control: &Control, filter: &Filter, mut seen: Option<Event>, as_json: bool) -> Result<(), CliError> {
    let mut is_in_outage = false;
    loop {
        tokio::time::sleep(FOLLOW_PERIOD).await;
        match next_events(control, &mut seen).await {
            Ok(events) => {
                is_in_outage = false;
                let events = describe(control, filter, Names::default(), events).await;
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

/// The columns have fixed widths, so that later lines align with earlier ones.
fn line(Listed { event, sentence }: &Listed) -> String {
    wrap(&format!("{:24} {:7}  ", local(event.at), event.severity.word()), sentence, columns())
}

/// Returns whether standard output still has a reader.
fn print(events: &[Listed], as_json: bool) -> Result<bool, CliError> {
    let lines: Vec<String> =
        events.iter().map(|event| if as_json { to_value(event).to_string() } else { line(event) }).collect();
    print_to_reader(&lines.join("\n"))
        .map_err(|source| CliError::System { what: "cannot write to standard output", source })
}
