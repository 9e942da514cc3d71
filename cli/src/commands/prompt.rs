//! Reads passwords, codes and answers from standard input.

use crate::error::CliError;
use crate::output;
use ashlar_trust::administrators::PASSWORD_BYTES_MAX;
use std::io::{self, BufRead, IsTerminal, Read};
use std::process::Command;

/// Reads one line, which a terminal does not show. `what` names it in errors, and only a terminal gets the `question`.
pub fn secret(what: &str, question: &str) -> Result<String, CliError> {
    let stty = |mode: &str| Command::new("stty").arg(mode).status().is_ok_and(|status| status.success());
    let usage = |what: String| CliError::Usage { what };
    let is_terminal = io::stdin().is_terminal();
    if is_terminal {
        if !stty("-echo") {
            return Err(usage(format!("cannot hide the {what} with stty; pass it through a pipe")));
        }
        output::note(question);
    }
    let mut line = String::new();
    let read = io::stdin().lock().take(2 * PASSWORD_BYTES_MAX as u64).read_line(&mut line);
    if is_terminal {
        stty("echo");
    }
    read.map_err(|error| usage(format!("cannot read the {what}: {error}")))?;
    let secret = line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    if secret.is_empty() || secret.len() > PASSWORD_BYTES_MAX {
        return Err(usage(format!("the {what} on standard input must have 1 to {PASSWORD_BYTES_MAX} bytes")));
    }
    Ok(secret.to_owned())
}

/// Reads the code of a user who has two-factor authentication.
pub fn code() -> Result<String, CliError> {
    secret("code", "Enter the code of your authenticator app, or a recovery code:")
}

/// Asks a question that is answered with yes or no. Returns `None` without a terminal.
pub fn confirm(question: &str) -> Option<bool> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return None;
    }
    output::note(&format!("{question} [y/N]"));
    let mut line = String::new();
    let is_read = io::stdin().lock().take(100).read_line(&mut line).is_ok();
    Some(is_read && ["y", "yes"].contains(&line.trim().to_ascii_lowercase().as_str()))
}
