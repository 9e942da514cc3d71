//! `ashlar identity authorize`, `deauthorize` and `administrators`: the users who have cluster authority in the dashboard.

use crate::args::AuthorityCommand;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{self, Output, Table};
use ashlar_trust::administrators::{Administrator, PASSWORD_BYTES_MAX, key};
use ashlar_types::control::ControlError;
use ashlar_wire_control::{ControlClientError, administrators, records};
use serde::Serialize;
use std::io::{self, BufRead, IsTerminal, Read};
use std::process::Command;

#[derive(Serialize)]
struct AdministratorJson {
    user: String,
    domain: String,
}

pub async fn run(control: &Control, command: AuthorityCommand) -> Result<Output, CliError> {
    if control.client().credentials().is_none() {
        let what = "this command needs a certificate; in a plaintext cluster every administrator has cluster authority";
        return Err(CliError::Usage { what: what.to_owned() });
    }
    match command {
        AuthorityCommand::Authorize(args) => {
            let administrator = Administrator::new(&args.domain, &args.user, &read_password(&args.user)?)?;
            administrators::authorize(control, &administrator).await?;
            let text = format!("{administrator} has cluster authority from the next sign-in with this password");
            Ok(Output::new(text, AdministratorJson { user: args.user, domain: args.domain }))
        }
        AuthorityCommand::Deauthorize(args) => {
            let key = key(&args.domain, &args.user);
            if records::get(control, &key).await?.is_none() {
                let unknown = ControlError::NotFound { what: "authorized user".to_owned(), name: args.user };
                return Err(ControlClientError::from(unknown).into());
            }
            administrators::revoke(control, &key).await?;
            let text = format!("{} no longer has cluster authority", args.user);
            Ok(Output::new(text, AdministratorJson { user: args.user, domain: args.domain }))
        }
        AuthorityCommand::Administrators => list(control).await,
    }
}

async fn list(control: &Control) -> Result<Output, CliError> {
    let (mut table, mut rows) = (Table::new(&["USER", "DOMAIN"]), Vec::new());
    for Administrator { user, domain, .. } in administrators::list(control).await? {
        table.row([&user, &domain].map(|name| name.replace(char::is_control, "?")));
        rows.push(AdministratorJson { user, domain });
    }
    let none = "no user has cluster authority; grant it with `ashlar identity authorize USER`";
    Ok(Output::new(if rows.is_empty() { none.to_owned() } else { table.render() }, rows))
}

/// Reads one line of standard input, which a terminal does not show.
fn read_password(user: &str) -> Result<String, CliError> {
    let stty = |mode: &str| Command::new("stty").arg(mode).status().is_ok_and(|status| status.success());
    let usage = |what: String| CliError::Usage { what };
    let is_terminal = io::stdin().is_terminal();
    if is_terminal {
        if !stty("-echo") {
            return Err(usage("cannot hide the password with stty; pass it through a pipe".to_owned()));
        }
        output::note(&format!("Enter the password with which {user} signs in:"));
    }
    let mut line = String::new();
    let read = io::stdin().lock().take(2 * PASSWORD_BYTES_MAX as u64).read_line(&mut line);
    if is_terminal {
        stty("echo");
    }
    read.map_err(|error| usage(format!("cannot read the password: {error}")))?;
    let password = line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(usage(format!("the password on standard input must have 1 to {PASSWORD_BYTES_MAX} bytes")));
    }
    Ok(password.to_owned())
}
