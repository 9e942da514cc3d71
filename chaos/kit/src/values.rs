//! Sizes, and what commands print.

use serde_json::Value;

pub const MIB: u64 = 1 << 20;

#[track_caller]
pub fn says(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}

#[track_caller]
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

/// Returns the `name` of each element of a list.
#[track_caller]
pub fn names(list: &Value) -> Vec<&str> {
    list.as_array().expect("a list").iter().map(|item| text(&item["name"])).collect()
}
