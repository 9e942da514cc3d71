//! `ashlar notify add|list|test|remove`.

use crate::args::{MailTlsArg, NotifyAddCommand, NotifyCommand, NotifyMessageArgs, NotifyTargetArgs, SeverityArg};
use crate::commands::prompt;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_deploy::progress::explain_wait;
use ashlar_health::Severity;
use ashlar_health::text::utc;
use ashlar_notify::setup::{self, SetupError, Status};
use ashlar_notify::target::{Channel, Email, Heartbeat, MailTls, Secret, Target, Webhook};
use ashlar_system::secret;
use ashlar_types::Name;
use serde::Serialize;
use std::path::PathBuf;

const WAITING: &str = "waiting for the API daemon to send a test. It may still do so if you interrupt this command.";

#[derive(Serialize)]
struct RemovedJson {
    name: Name,
}

pub async fn run(control: &Control, command: NotifyCommand) -> Result<Output, CliError> {
    match command {
        NotifyCommand::Add(command) => {
            let (target, replace) = define(command)?;
            let tested = explain_wait(WAITING, setup::add(control.client(), &target, replace)).await?;
            let (name, destination) = (&target.name, target.destination());
            let text = format!("target {name} saved; the API at {} has sent a test to {destination}", tested.instance);
            Ok(Output::new(text, tested))
        }
        NotifyCommand::List => {
            let targets = setup::list(control).await?;
            Ok(Output::new(describe(&targets), targets))
        }
        NotifyCommand::Test { target } => {
            let tested = explain_wait(WAITING, setup::test(control.client(), &target)).await?;
            Ok(Output::new(format!("the API at {} has sent a test to target {target}", tested.instance), tested))
        }
        NotifyCommand::Remove { target } => {
            setup::remove(control, &target).await?;
            Ok(Output::new(format!("target {target} removed"), RemovedJson { name: target }))
        }
    }
}

/// Returns the target, and whether it may replace another.
fn define(command: NotifyAddCommand) -> Result<(Target, bool), CliError> {
    let (channel, messages, common) = match command {
        NotifyAddCommand::Email { server, from, to, tls, user, password_file, messages, target } => {
            let tls = match tls {
                MailTlsArg::Starttls => MailTls::Starttls,
                MailTlsArg::Implicit => MailTls::Implicit,
                MailTlsArg::None => MailTls::None,
            };
            let password = user.is_some().then(|| read_secret(password_file, "password")).transpose()?;
            (Channel::Email(Email { server, tls, user, password, from, to }), Some(messages), target)
        }
        NotifyAddCommand::Webhook { format, url_file, token_file, chat, messages, target } => {
            let token = token_file.map(|path| read_secret(Some(path), "token")).transpose()?;
            (
                Channel::Webhook(Webhook { format, url: read_secret(url_file, "URL")?, token, chat }),
                Some(messages),
                target,
            )
        }
        NotifyAddCommand::Heartbeat { url_file, every, target } => {
            (Channel::Heartbeat(Heartbeat { url: read_secret(url_file, "URL")?, every: Some(every) }), None, target)
        }
    };
    let NotifyTargetArgs { target: name, ca_file, replace } = common;
    let ca = ca_file
        .map(|path| secret::read_text(&path).map_err(|source| CliError::File { action: "read", path, source }))
        .transpose()?;
    let mut target = Target { name: name.into(), channel, severity: None, delay: None, label: None, ca };
    if let Some(NotifyMessageArgs { severity, delay, label }) = messages {
        let severity = match severity {
            SeverityArg::Warning => Severity::Warning,
            SeverityArg::Error => Severity::Error,
        };
        target = Target { severity: Some(severity), delay: Some(delay), label, ..target };
    }
    Ok((target, replace))
}

/// Secrets are no arguments, because other users can see those, and shells remember them.
fn read_secret(file: Option<PathBuf>, noun: &str) -> Result<Secret, CliError> {
    let text = match file {
        // A secret that was given in place of its file must not appear in the error.
        Some(path) if !path.exists() => {
            let what = format!("the file with the {noun} does not exist; the option takes a path, not the {noun}");
            return Err(CliError::Usage { what });
        }
        Some(path) => secret::read(&path).map_err(|source| CliError::File { action: "read", path, source })?,
        None => prompt::secret(noun, &format!("Enter the {noun}:"))?,
    };
    Ok(Secret(text))
}

fn describe(targets: &[Status]) -> String {
    if targets.is_empty() {
        return "no notification targets; add one with `ashlar notify add`".to_owned();
    }
    let (mut table, mut failures) =
        (Table::new(&["NAME", "KIND", "STATE", "SENDS", "OPEN", "DESTINATION"]), Vec::new());
    for target in targets {
        let state = match (&target.failure, target.pending) {
            (Some(_), _) => "failing",
            (None, true) => "sending",
            (None, false) => "ok",
        };
        let sends = match (target.every, target.severity) {
            (Some(every), _) => format!("every {every} s"),
            (None, Some(Severity::Error)) => "errors".to_owned(),
            (None, _) => "all problems".to_owned(),
        };
        let (name, open) = (target.name.clone(), target.open.to_string());
        table.row([name, target.kind.into(), state.into(), sends, open, target.destination.clone()]);
        if let (Some(cause), Some(since)) = (&target.failure, target.failing_since) {
            failures.push(format!("{} has been failing since {}: {cause}", target.name, utc(since)));
        }
    }
    table.render() + &failures.join("\n")
}

impl From<SetupError> for CliError {
    fn from(error: SetupError) -> CliError {
        match error {
            SetupError::Invalid(what) => CliError::Usage { what },
            SetupError::NotFound(_) => CliError::NotFound { what: format!("{error}; see `ashlar notify list`") },
            SetupError::Refused(what) => CliError::Precondition { what },
            SetupError::Unavailable(what) => CliError::Unavailable { what },
            SetupError::Records(error) => error.into(),
        }
    }
}
