//! `ashlar`: every daemon a subcommand, and the admin commands.

mod args;
mod commands;
mod completion;
mod control;
mod daemon;
mod dispatch;
mod error;
mod help;
mod name_template;
mod names;
mod output;
mod owner_notice;
mod placement;
mod process_list;
mod style;
mod tenant;
mod transfer;
mod version;

/// Payload buffers come and go by the thousand each second, up to 1 MiB each: docs/architecture.md#libraries.
#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

use args::CommandLine;
use ashlar_display::names::has_generated_names;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, FromArgMatches};
use error::CliError;
use std::io;
use std::process::ExitCode;

const EXIT_FAILURE: u8 = 1;
const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    process_list::hide_secrets();
    let parsed = match parse(args::parser()) {
        Err(error) if error.kind() == ErrorKind::ValueValidation => match names::arguments::parser() {
            Ok(parser) => parse(parser),
            Err(error) => return fail(&error.one_line(), error.exit_status()),
        },
        parsed => parsed,
    };
    let (command_line, given) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return usage(error),
    };
    let as_json = command_line.global.json;
    // What `volume attach` prints is pasted into configuration files.
    let is_attach = given.subcommand().is_some_and(|(_, below)| below.subcommand_name() == Some("attach"));
    output::set_raw(as_json || command_line.global.raw || is_attach);
    if !as_json {
        style::detect();
    }
    let done = dispatch::run(command_line, &given).and_then(|output| {
        output.print(as_json).map_err(|source| CliError::System { what: "cannot print", source })?;
        Ok(output.failure)
    });
    match done {
        Ok(None) => ExitCode::SUCCESS,
        Ok(Some(failure)) => fail(&failure, EXIT_FAILURE),
        Err(error) => fail(&error.one_line(), error.exit_status()),
    }
}

/// The command, and what of it was typed rather than a default.
fn parse(parser: clap::Command) -> Result<(CommandLine, ArgMatches), clap::Error> {
    let given = parser.try_get_matches_from(process_list::arguments())?;
    let command_line = CommandLine::from_arg_matches(&given).map_err(|error| error.format(&mut args::parser()))?;
    Ok((command_line, given))
}

/// Prints the help or the version in full, and a usage error as one line.
fn usage(error: clap::Error) -> ExitCode {
    let message = match error.kind() {
        ErrorKind::DisplayVersion => error,
        // Parsing a second time spares all other commands the cost of assembling the help.
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            help::command().try_get_matches_from(process_list::arguments()).err().unwrap_or(error)
        }
        _ => return fail(&format!("{}; {}", args::first_paragraph(&error.to_string()), advice(&error)), EXIT_USAGE),
    };
    match message.print() {
        _ if message.use_stderr() => ExitCode::from(EXIT_USAGE),
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            fail(&format!("cannot print: {error}"), EXIT_FAILURE)
        }
        _ => ExitCode::SUCCESS,
    }
}

fn advice(error: &clap::Error) -> String {
    let similar = match error.get(ContextKind::SuggestedSubcommand).or(error.get(ContextKind::SuggestedArg)) {
        Some(ContextValue::String(name)) => Some(name),
        // The closest match comes last.
        Some(ContextValue::Strings(names)) => names.last(),
        _ => None,
    };
    similar.map_or_else(|| "see --help".to_owned(), |name| format!("try '{name}', or see --help"))
}

fn fail(message: &str, status: u8) -> ExitCode {
    if !daemon::log_exit_as_json(message) {
        // An error repeats a cluster name that was typed.
        let is_typed = process_list::arguments().iter().any(|word| has_generated_names(&word.to_string_lossy()));
        let message = if is_typed { message.to_owned() } else { names::show(message) };
        output::note(&format!("{} {message}", style::error("ashlar:")));
    }
    ExitCode::from(status)
}
