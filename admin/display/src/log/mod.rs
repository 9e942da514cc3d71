//! Events and audit entries as sentences, and searches of both logs.

mod audit;
mod records;
mod search;
mod template;
#[cfg(test)]
mod tests;

pub use audit::{audit_sentence, caller};
pub use search::Filter;

use crate::names::Names;
use crate::text::printable;
use ashlar_types::monitoring::Event;

pub fn event_sentence(event: &Event, names: &Names) -> String {
    sentence(&names.replace_in_history(&event.message))
}

/// Returns text with the generated names that the sentence of an audit entry needs, for [`Names::fetch`].
pub fn audit_mentions(entry: &ashlar_types::audit::AuditEntry) -> String {
    audit::clauses(&entry.what).join("\n")
}

/// Adds a full stop, and a capital unless the text starts with a name such as `osd.1`.
fn sentence(text: &str) -> String {
    let mut text = printable(text);
    if text.split(' ').next().is_some_and(|word| !word.is_empty() && word.bytes().all(|c| c.is_ascii_lowercase())) {
        text[..1].make_ascii_uppercase();
    }
    if text.ends_with('.') { text } else { text + "." }
}
