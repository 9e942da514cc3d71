//! `ashlar identity authorize`, `deauthorize` and `administrators`: the users who have cluster authority in the dashboard.

use crate::args::AuthorityCommand;
use crate::commands::prompt;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_trust::administrators::{Administrator, key};
use ashlar_types::control::ControlError;
use ashlar_wire_control::{ControlClientError, administrators, records};
use serde::Serialize;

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
            let question = format!("Enter the password with which {} signs in or unlocks the authority:", args.user);
            let administrator = Administrator::new(&args.domain, &args.user, &prompt::secret("password", &question)?)?;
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
