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

/// Counts the characters that a terminal shows.
pub fn width(text: &str) -> usize {
    anstream::adapter::strip_str(text).map(|part| part.chars().count()).sum()
}

fn for_stdout(style: Style, text: impl Display) -> String {
    paint(STDOUT_HAS_COLOUR.load(Ordering::Relaxed), style, text)
}

fn paint(has_colour: bool, style: Style, text: impl Display) -> String {
    if has_colour { format!("{style}{text}{style:#}") } else { text.to_string() }
}
