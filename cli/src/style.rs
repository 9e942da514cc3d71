//! Colours for terminal output. Text stays plain in a pipe, in JSON and when `NO_COLOR` is set.

use anstream::{AutoStream, ColorChoice};
use clap::builder::styling::{AnsiColor, Style, Styles};
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};

pub const HELP_HEADING: Style = AnsiColor::Green.on_default().bold();
pub const HELP_LITERAL: Style = AnsiColor::Cyan.on_default();
pub const HELP: Styles = Styles::styled().header(HELP_HEADING).usage(HELP_HEADING).literal(HELP_LITERAL);
const BAD: Style = AnsiColor::Red.on_default().bold();

static STDOUT_HAS_COLOUR: AtomicBool = AtomicBool::new(false);

/// Turns colour on for standard output, if the terminal and the environment allow it.
pub fn detect() {
    STDOUT_HAS_COLOUR.store(AutoStream::choice(&std::io::stdout()) != ColorChoice::Never, Ordering::Relaxed);
}

pub fn stderr_has_colour() -> bool {
    AutoStream::choice(&std::io::stderr()) != ColorChoice::Never
}

pub fn good(text: impl Display) -> String {
    for_stdout(AnsiColor::Green.on_default(), text)
}

pub fn warning(text: impl Display) -> String {
    for_stdout(AnsiColor::Yellow.on_default(), text)
}

pub fn bad(text: impl Display) -> String {
    for_stdout(BAD, text)
}

pub fn heading(text: impl Display) -> String {
    for_stdout(Style::new().bold(), text)
}

/// Like [`bad`], for standard error.
pub fn error(text: impl Display) -> String {
    paint(stderr_has_colour(), BAD, text)
}

/// Counts the columns that the text takes in a terminal.
pub fn width(text: &str) -> usize {
    match text.contains('\x1b') {
        true => anstream::adapter::strip_str(text).map(ashlar_display::text::width).sum(),
        false => ashlar_display::text::width(text),
    }
}

/// Whether the text's only control characters are those of colours.
pub fn is_painted(text: &str) -> bool {
    let is_colour = |rest: &str| {
        rest.strip_prefix('[')
            .is_some_and(|code| code.trim_start_matches(|c: char| c.is_ascii_digit()).starts_with('m'))
    };
    !text.contains(|c: char| c.is_control() && c != '\x1b') && text.split('\x1b').skip(1).all(is_colour)
}

fn for_stdout(style: Style, text: impl Display) -> String {
    paint(STDOUT_HAS_COLOUR.load(Ordering::Relaxed), style, text)
}

fn paint(has_colour: bool, style: Style, text: impl Display) -> String {
    if has_colour { format!("{style}{text}{style:#}") } else { text.to_string() }
}
