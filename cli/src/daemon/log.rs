//! A daemon's log, which goes to stderr. A log that cannot be written loses lines and never ends the daemon.

mod escape;
mod rotation;
pub mod settings;

use crate::args::{DaemonArgs, LogFormat};
use crate::error::CliError;
use rotation::RotatingStderr;
use rustix::fs::{FileType, fstat, ftruncate};
use settings::Settings;
use std::io::{IsTerminal, stderr};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tracing::{Dispatch, Level};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::util::SubscriberInitExt;

const DELETION_POLL: Duration = Duration::from_secs(2);

static IS_JSON: AtomicBool = AtomicBool::new(false);

pub fn start(args: &DaemonArgs) -> Result<(), CliError> {
    let filter = EnvFilter::try_new(&args.log)
        .map_err(|error| CliError::Usage { what: format!("--log {}: {error}", args.log) })?;
    start_with(filter, Settings::of(args)?)
}

/// For a daemon that has no log options.
pub fn start_from_environment() -> Result<(), CliError> {
    start_with(EnvFilter::new("info"), Settings::of_environment()?)
}

fn start_with(filter: EnvFilter, Settings { format, file, max_bytes, keep }: Settings) -> Result<(), CliError> {
    let writer = match file {
        None => BoxMakeWriter::new(stderr),
        Some(path) => match RotatingStderr::redirect(&path, max_bytes, keep) {
            Ok(writer) => BoxMakeWriter::new(Mutex::new(writer)),
            Err(source) => return Err(CliError::File { action: "open the log file", path, source }),
        },
    };
    subscriber(format, filter, writer, stderr().is_terminal()).init();
    IS_JSON.store(format == LogFormat::Json, Ordering::Relaxed);
    if fstat(stderr()).is_ok_and(|log| FileType::from_raw_mode(log.st_mode).is_file() && log.st_nlink > 0) {
        let thread = std::thread::Builder::new().name("log".into()).spawn(empty_when_deleted);
        thread.map_err(|source| CliError::System { what: "cannot start threads", source })?;
    }
    Ok(())
}

/// Writes the error that ends the process to a JSON log. Returns false if there is none, and the caller has to print it.
pub fn log_exit_as_json(message: &str) -> bool {
    let is_logged = IS_JSON.load(Ordering::Relaxed) && tracing::enabled!(Level::ERROR);
    if is_logged {
        tracing::error!("{message}");
    }
    is_logged
}

fn subscriber(format: LogFormat, filter: EnvFilter, writer: BoxMakeWriter, has_colour: bool) -> Dispatch {
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(writer)
        .with_ansi(has_colour)
        // It would report a failed write with `eprintln!`, which panics when stderr is on a full file system.
        .log_internal_errors(false);
    match format {
        LogFormat::Text => builder.fmt_fields(escape::EscapedFields).finish().into(),
        // The fields stay nested, because some are named `target` or `level`.
        LogFormat::Json => builder.json().with_current_span(false).finish().into(),
    }
}

/// A deleted file keeps its space while it is open, and an operator deletes logs to get that space.
fn empty_when_deleted() {
    loop {
        std::thread::sleep(DELETION_POLL);
        if fstat(stderr()).is_ok_and(|log| log.st_nlink == 0 && log.st_blocks > 0) {
            // There is no log left to report a failure to.
            let _ = ftruncate(stderr(), 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "<b>\"диск\"}\r\n2030-01-01 ERROR forged\x1b[2J\u{202e}\u{2028}\u{85}\0";

    fn logged(format: LogFormat) -> String {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let writer = BoxMakeWriter::new(file.reopen().expect("open"));
        tracing::dispatcher::with_default(&subscriber(format, EnvFilter::new("info"), writer, false), || {
            let _span = tracing::info_span!("connection", export = %HOSTILE).entered();
            tracing::info!(quoted = HOSTILE, level = %HOSTILE, "{HOSTILE}");
        });
        std::fs::read_to_string(file.path()).expect("written")
    }

    #[test]
    fn a_hostile_name_cannot_forge_a_line_or_control_a_terminal() {
        let text = logged(LogFormat::Text);
        let line = text.strip_suffix('\n').expect("a line");
        assert!(!line.contains(['\r', '\n', '\x1b', '\u{202e}', '\u{2028}', '\u{85}', '\0']), "{line:?}");
        assert_eq!(line.matches(r"\r\n2030-01-01 ERROR forged").count(), 4, "{line}");
        assert_eq!(line.matches("диск").count(), 4, "{line}");
    }

    #[test]
    fn a_hostile_name_is_one_json_string() {
        let text = logged(LogFormat::Json);
        assert_eq!(text.lines().count(), 1, "{text}");
        let line: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(line["level"], "INFO");
        for place in ["/fields/quoted", "/fields/level", "/fields/message", "/spans/0/export"] {
            assert_eq!(line.pointer(place).expect(place), HOSTILE);
        }
    }
}
