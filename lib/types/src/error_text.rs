//! Formats an error together with its sources.

use std::error::Error;

/// An error and what it came from.
pub fn reasons(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(reason) = next {
        let more = reason.to_string();
        // Some libraries repeat their source in their own text.
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        next = reason.source();
    }
    text
}

/// Returns [`reasons`] without line breaks.
pub fn one_line(error: &dyn Error) -> String {
    reasons(error).split_whitespace().collect::<Vec<_>>().join(" ")
}
