//! Progress and warnings for the operator.

use std::io::{self, Write};

/// Writes a line to standard error. Unlike `eprintln!`, it does not panic if that is closed or full.
pub fn note(text: &str) {
    let _ = writeln!(io::stderr().lock(), "{text}");
}
