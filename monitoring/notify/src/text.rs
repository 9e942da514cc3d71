//! Shortens text to the limits of records and services.

const MARK: &str = "...";

/// Returns at most `bytes_max` bytes, and marks the place where it has cut.
pub(crate) fn cut(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let end = text.floor_char_boundary(bytes_max.saturating_sub(MARK.len()));
    format!("{}{MARK}", &text[..end])
}

/// Like [`cut`], for text that must stay on one line and keep its direction, whatever names it contains.
pub(crate) fn line(text: &str, bytes_max: usize) -> String {
    cut(&ashlar_display::text::printable(text), bytes_max)
}
