//! Fills the templates of `actions.txt`, whose header describes them, with the arguments of an audit entry.

use ashlar_types::qos::Qos;
use ashlar_types::{format_bytes, format_duration};
use serde_json::Value;

const LISTED_MAX: usize = 3;

/// Returns `None` if a field outside square brackets is not set.
pub(super) fn fill(template: &str, args: &Value) -> Option<String> {
    let part = |(index, part): (usize, &str)| fill_part(part, args).or_else(|| (index % 2 == 1).then(String::new));
    template.split(['[', ']']).enumerate().map(part).collect()
}

fn fill_part(part: &str, args: &Value) -> Option<String> {
    let piece = |(index, piece): (usize, &str)| if index % 2 == 1 { field(piece, args) } else { Some(piece.into()) };
    part.split(['{', '}']).enumerate().map(piece).collect()
}

fn field(field: &str, args: &Value) -> Option<String> {
    let (path, format) = field.split_once(':').unwrap_or((field, ""));
    let mut value = args;
    for key in path.trim_start_matches('?').split('.') {
        // A variant without fields is stored as its name.
        if value.as_str() != Some(key) {
            value = value.get(key)?;
        }
    }
    match path.starts_with('?') {
        true => (!value.is_null() && value.as_bool() != Some(false)).then(String::new),
        false => show(value, format),
    }
}

/// Returns `None` for a value that says nothing, such as null or an empty list.
pub(super) fn show(value: &Value, format: &str) -> Option<String> {
    let text = match (value, format) {
        (Value::Null, _) => return None,
        (Value::Bool(on), _) => if *on { "on" } else { "off" }.to_owned(),
        (Value::Number(number), "bytes") => format_bytes(number.as_u64()?),
        (Value::Number(number), "seconds") => format_duration(number.as_u64()?),
        (Value::Number(number), "auto") if number.as_u64() == Some(0) => "automatic".to_owned(),
        (Value::String(text), "words") => words(text),
        (Value::String(text), _) => text.clone(),
        (Value::Number(number), prefix) if prefix.ends_with('.') => format!("{prefix}{number}"),
        (Value::Number(number), _) => number.to_string(),
        (Value::Array(items), _) => show_list(items, format),
        (Value::Object(_), "disk") => fill("{volume}[@{snapshot}]", value)?,
        (Value::Object(_), "pg") => fill("pg.{pool}.{index}", value)?,
        (Value::Object(fields), "key") => words(fields.keys().next()?),
        (Value::Object(_), "qos") => match serde_json::from_value::<Qos>(value.clone()) {
            Ok(qos) => list(qos.settings().iter().map(|(name, value)| format!("{name}={value}")).collect()),
            Err(_) => show(value, "")?,
        },
        (Value::Object(_), "window") => {
            let (from, to) = (value["from"].as_u64()?, value["to"].as_u64()?);
            format!("{:02}:{:02}-{:02}:{:02} UTC", from / 60, from % 60, to / 60, to % 60)
        }
        (Value::Object(fields), _) => {
            let set = fields.iter().filter(|(_, value)| value.as_bool() != Some(false) && value.as_u64() != Some(0));
            let shown = set.filter_map(|(key, value)| Some(format!("{} {}", words(key), show(value, "")?)));
            shown.collect::<Vec<_>>().join(", ")
        }
    };
    Some(text).filter(|text| !text.is_empty())
}

fn show_list(items: &[Value], format: &str) -> String {
    let plural = if items.len() == 1 { "" } else { "s" };
    let each = |format: &str| list(items.iter().filter_map(|item| show(item, format)).collect());
    match (format, format.strip_prefix('#')) {
        (_, Some(noun)) => format!("{} {noun}{plural}", items.len()),
        ("volumes", _) => format!("volume{plural} {}", each("")),
        ("faults", _) => list(items.iter().filter_map(|fault| show(&fault[0], "osd.")).collect()),
        ("properties", _) => {
            let templates = [
                "set label {SetLabel.key}=[{SetLabel.value}]",
                "remove label {RemoveLabel.key}",
                "use sectors of {SetSectorSize} bytes",
            ];
            let change = |item: &Value| templates.iter().find_map(|it| fill(it, item)).or_else(|| show(item, ""));
            list(items.iter().filter_map(change).collect())
        }
        _ => each(format),
    }
}

/// Joins the first few items with commas and "and", and counts the rest.
pub(super) fn list(mut items: Vec<String>) -> String {
    if items.len() > LISTED_MAX + 1 {
        let more = items.split_off(LISTED_MAX).len();
        items.push(format!("{more} more"));
    }
    match items.pop() {
        Some(last) if !items.is_empty() => format!("{} and {last}", items.join(", ")),
        last => last.unwrap_or_default(),
    }
}

/// Turns `PoolSetScope` or `min_size` into lower-case words.
pub(super) fn words(identifier: &str) -> String {
    let mut text = String::new();
    for c in identifier.chars() {
        if c.is_ascii_uppercase() && !text.is_empty() {
            text.push(' ');
        }
        text.push(if matches!(c, '_' | '-') { ' ' } else { c.to_ascii_lowercase() });
    }
    text
}
