//! The log's settings, from the command line or else from the environment.
//!
//! clap does not read the variables, because it would then take `ashlar osd list` for the start of a daemon.

use crate::args::{DaemonArgs, LogFormat, log_keep, log_max_size};
use crate::error::CliError;
use ashlar_deploy::process::LOG_FILE_VARIABLE;
use clap::ValueEnum;
use std::ffi::OsString;
use std::path::PathBuf;

const MAX_BYTES_DEFAULT: u64 = 16 << 20;
const KEEP_DEFAULT: u8 = 4;

pub struct Settings {
    pub format: LogFormat,
    pub file: Option<PathBuf>,
    pub max_bytes: u64,
    pub keep: u8,
}

impl Settings {
    pub fn of(args: &DaemonArgs) -> Result<Settings, CliError> {
        let inherited = Settings::of_environment()?;
        let file = args.log_file.clone().or(inherited.file);
        if file.is_none() && (args.log_max_size.is_some() || args.log_keep.is_some()) {
            return Err(CliError::Usage { what: "--log-max-size and --log-keep need --log-file".into() });
        }
        Ok(Settings {
            format: args.log_format.unwrap_or(inherited.format),
            file,
            max_bytes: args.log_max_size.unwrap_or(inherited.max_bytes),
            keep: args.log_keep.unwrap_or(inherited.keep),
        })
    }

    pub fn of_environment() -> Result<Settings, CliError> {
        let format = |text: &str| LogFormat::from_str(text, false).map_err(|_| "expected text or json".to_owned());
        Ok(Settings {
            format: parsed("ASHLAR_LOG_FORMAT", format)?.unwrap_or(LogFormat::Text),
            file: variable(LOG_FILE_VARIABLE).map(PathBuf::from),
            max_bytes: parsed("ASHLAR_LOG_MAX_SIZE", log_max_size)?.unwrap_or(MAX_BYTES_DEFAULT),
            keep: parsed("ASHLAR_LOG_KEEP", log_keep)?.unwrap_or(KEEP_DEFAULT),
        })
    }
}

/// Returns the log options for a process that replaces this one.
pub fn forwarded(args: &DaemonArgs) -> Vec<OsString> {
    let format = args.log_format.and_then(|format| format.to_possible_value());
    let options: [(&str, Option<OsString>); 5] = [
        ("--log", Some((&args.log).into())),
        ("--log-format", format.map(|format| format.get_name().into())),
        ("--log-file", args.log_file.clone().map(Into::into)),
        ("--log-max-size", args.log_max_size.map(|bytes| bytes.to_string().into())),
        ("--log-keep", args.log_keep.map(|count| count.to_string().into())),
    ];
    options.into_iter().filter_map(|(name, value)| Some([name.into(), value?])).flatten().collect()
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

fn parsed<T>(name: &str, parse: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>, CliError> {
    let value = variable(name).map(|text| parse(&text.to_string_lossy())).transpose();
    value.map_err(|reason| CliError::Usage { what: format!("${name}: {reason}") })
}
