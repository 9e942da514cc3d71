//! What a command prints: the same facts for people and as JSON. Never panics: a reader that went away (`| head`) ends the
//! command quietly.

mod table;

pub use table::{Table, columns, wrap};

use crate::names;
use serde::Serialize;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};

static IS_RAW: AtomicBool = AtomicBool::new(false);

/// Turns off display names and the fitting of tables, for output that a program reads.
pub fn set_raw(is_raw: bool) {
    IS_RAW.store(is_raw, Ordering::Relaxed);
}

pub fn is_raw() -> bool {
    IS_RAW.load(Ordering::Relaxed)
}

/// The answer of a command.
#[derive(Debug)]
pub struct Output {
    pub human: String,
    pub json: serde_json::Value,
    /// The command did what it should and found what should not be: said on stderr, with an exit status.
    pub failure: Option<String>,
}

impl Output {
    pub fn new(human: impl Into<String>, json: impl Serialize) -> Output {
        Output { human: human.into(), json: to_value(json), failure: None }
    }

    /// Text without structure, which `--json` prints as one string.
    pub fn text(text: &str) -> Output {
        Output::new(text, text)
    }

    /// Nothing: standard output is used for something else.
    pub fn silent() -> Output {
        Output { human: String::new(), json: serde_json::Value::Null, failure: None }
    }

    pub fn failed(self, failure: Option<String>) -> Output {
        Output { failure, ..self }
    }

    /// Whether it could be written, or nobody wanted it any more.
    pub fn print(&self, as_json: bool) -> io::Result<()> {
        match (as_json, &self.json) {
            (true, serde_json::Value::Null) => Ok(()),
            (true, json) => print_line(&json.to_string()),
            (false, _) => print_line(&names::show(&self.human)),
        }
    }
}

/// Converts a command's result to JSON. Objects get their keys in alphabetical order.
pub fn to_value(result: impl Serialize) -> serde_json::Value {
    serde_json::to_value(result).expect("our own structures have a JSON form")
}

/// Prints a line now: progress of a command that goes on.
pub fn print_line(text: &str) -> io::Result<()> {
    print_to_reader(text).map(|_| ())
}

/// The same; false once nobody reads any more.
pub fn print_to_reader(text: &str) -> io::Result<bool> {
    if text.is_empty() {
        return Ok(true);
    }
    print_raw(&format!("{}\n", text.trim_end_matches('\n')))
}

/// The same of a part of what is printed, as it is.
pub fn print_raw(text: &str) -> io::Result<bool> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        other => other.map(|()| true),
    }
}

/// A message about what a command does, on stderr, where it disturbs no JSON. Nothing depends on it being read.
pub fn note(text: &str) {
    let _ = writeln!(io::stderr().lock(), "{text}");
}
