//! Words an audit entry. The stored entry, which its hash covers, stays as it is.

use super::template::{fill, list, show, words};
use super::{records, sentence};
use crate::names::{Names, is_id};
use crate::text::printable;
use ashlar_types::audit::AuditEntry;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::LazyLock;

pub(super) static TEMPLATES: LazyLock<HashMap<&str, Vec<&str>>> = LazyLock::new(|| {
    let mut templates = HashMap::<_, Vec<_>>::new();
    let lines = include_str!("actions.txt").lines().filter(|line| !line.starts_with('#'));
    for (action, template) in lines.filter_map(|line| line.split_once(' ')) {
        templates.entry(action).or_default().push(template.trim_start());
    }
    templates
});

/// Says what the caller did, as in "Deleted volume db.", or what the caller tried to do.
pub fn audit_sentence(entry: &AuditEntry, names: &Names) -> String {
    let clauses = clauses(&entry.what);
    let text = match entry.refused {
        true => format!("tried to {}", list(clauses).trim_start_matches("start to ")),
        false => list(clauses.iter().map(|clause| past_tense(clause)).collect()),
    };
    sentence(&names.replace_in_history(&text))
}

/// Turns `api:h1 for alice (ID)` into `alice via api:h1`. The certificate stays visible, since it vouches for the user.
pub fn caller(entry: &AuditEntry) -> String {
    printable(&match entry.by.split_once(" for ") {
        None => entry.by.clone(),
        Some((daemon, "itself")) => daemon.to_owned(),
        Some((daemon, user)) => {
            let named = user.strip_suffix(')').and_then(|user| user.rsplit_once(" ("));
            let named = named.filter(|(name, id)| !name.is_empty() && is_id(id));
            format!("{} via {daemon}", named.map_or(user, |(name, _)| name))
        }
    })
}

/// Returns at least one clause. Each starts with the infinitive of a verb.
pub(super) fn clauses(what: &str) -> Vec<String> {
    let change: Value = serde_json::from_str(what).unwrap_or_default();
    // Version 0.1.0 stored free text.
    let Some(action) = change["action"].as_str() else { return vec![format!("request {what}")] };
    let args = &change["args"];
    let mut clauses = records::clauses(args, action != "RecordsChange");
    if action != "RecordsChange" {
        let worded = TEMPLATES.get(action).into_iter().flatten().find_map(|template| fill(template, args));
        clauses.insert(0, worded.unwrap_or_else(|| fallback(action, args)));
    }
    if let Some(first) = clauses.first_mut().filter(|_| change["truncated"].as_bool() == Some(true)) {
        first.push_str(" (the entry's lists are incomplete)");
    }
    clauses
}

/// For the actions of a newer version.
fn fallback(action: &str, args: &Value) -> String {
    let mut args = args.as_object().cloned().unwrap_or_default();
    args.retain(|key, _| !key.starts_with("records_"));
    let details = show(&Value::Object(args), "").map(|text| format!(" with {text}"));
    format!("request \"{}\"{}", words(action), details.unwrap_or_default())
}

fn past_tense(clause: &str) -> String {
    let (verb, rest) = clause.split_once(' ').unwrap_or((clause, ""));
    match verb {
        "set" | "put" | "let" | "reset" | "split" => clause.to_owned(),
        "take" => format!("took {rest}"),
        "make" => format!("made {rest}"),
        "shrink" => format!("shrank {rest}"),
        "stop" => format!("stopped {rest}"),
        "cancel" => format!("cancelled {rest}"),
        _ => format!("{}ed {rest}", verb.trim_end_matches('e')),
    }
}
