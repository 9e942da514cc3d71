//! `ashlar login` and `ashlar logout`: a token in the shell's environment, for `ashlar --api` and OpenStack's clients.

use crate::args::LoginArgs;
use crate::commands::prompt;
use crate::error::CliError;
use crate::output::{self, Output};
use ashlar_display::text::printable;
use ashlar_tenant::{Poll, SessionError, SignedIn, Site};
use ashlar_volume_api::service::new_id;
use serde::Serialize;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

const POLL_PERIOD: Duration = Duration::from_secs(1);
/// What an earlier openrc may have left. OpenStack's clients refuse some of these beside a token.
const REPLACED: &str = "OS_USERNAME OS_USER_ID OS_PASSWORD OS_USER_DOMAIN_NAME OS_USER_DOMAIN_ID OS_PROJECT_ID \
                        OS_PROJECT_NAME OS_PROJECT_DOMAIN_NAME OS_PROJECT_DOMAIN_ID OS_SYSTEM_SCOPE \
                        OS_APPLICATION_CREDENTIAL_ID OS_APPLICATION_CREDENTIAL_NAME OS_APPLICATION_CREDENTIAL_SECRET";

#[derive(Serialize)]
struct LoginJson {
    auth_url: String,
    token: String,
    user: String,
    project_id: Option<String>,
    expires_at: String,
}

pub async fn login(args: LoginArgs, as_json: bool) -> Result<Output, CliError> {
    // A token on the screen signs nobody in, and the user would have spent a code on it.
    if io::stdout().is_terminal() && !as_json {
        let what = "this command prints variables for your shell; run it as `eval \"$(ashlar login ...)\"`";
        return Err(CliError::Usage { what: what.to_owned() });
    }
    let site = Site::new(args.url.as_deref())?;
    let token = match &args.user {
        Some(user) => with_password(&site, user, &args.domain).await?,
        None => with_browser(&site, Duration::from_secs(args.timeout.into())).await?,
    };
    let SignedIn { token, user, project, expires_at } = site.choose_project(token, args.project.as_deref()).await?;
    let place = project.as_ref().map_or("the system".to_owned(), |(_, name)| format!("project {name}"));
    output::note(&printable(&format!("Signed in as {user} to {place}, for an hour.")));

    let (auth_url, project_id) = (site.identity_url().to_owned(), project.map(|(id, _)| id));
    let scope = project_id.as_deref().map_or(("OS_SYSTEM_SCOPE", "all"), |id| ("OS_PROJECT_ID", id));
    let variables = [("OS_AUTH_URL", auth_url.as_str()), ("OS_AUTH_TYPE", "v3token"), ("OS_TOKEN", &token), scope];
    let exports = variables.map(|(name, value)| format!("export {name}={}\n", quoted(value))).concat();
    output::set_raw(true);
    Ok(Output::new(format!("unset {REPLACED}\n{exports}"), LoginJson { auth_url, token, user, project_id, expires_at }))
}

pub async fn logout() -> Result<Output, CliError> {
    Site::new(None)?.sign_out().await?;
    Ok(Output::text("Signed out. The token in $OS_TOKEN no longer works."))
}

async fn with_password(site: &Site, user: &str, domain: &str) -> Result<String, CliError> {
    let password = prompt::secret("password", &format!("Enter the password of {user}:"))?;
    if let Some(token) = site.with_password(user, domain, &password, None).await? {
        return Ok(token);
    }
    let token = site.with_password(user, domain, &password, Some(&prompt::code()?)).await?;
    Ok(token.ok_or(SessionError::WrongCode)?)
}

async fn with_browser(site: &Site, timeout: Duration) -> Result<String, CliError> {
    let (secret, deadline) = ([new_id(), new_id()].concat(), Instant::now() + timeout);
    let mut is_shown = false;
    loop {
        match site.poll(&secret).await {
            Ok(Poll::Approved { token }) => return Ok(token),
            Ok(Poll::Waiting { code }) if !is_shown => {
                let url = site.approval_url();
                output::note(&format!("Open {url} in a browser, sign in, and approve the code {}", printable(&code)));
                is_shown = true;
            }
            Ok(Poll::Waiting { .. }) => {}
            // The API keeps nothing about a waiting terminal, so it may restart meanwhile.
            Err(SessionError::NoResponse { .. }) if is_shown => {}
            Err(SessionError::Refused { status, .. }) if is_shown && status.is_server_error() => {}
            Err(error) => return Err(error.into()),
        }
        if Instant::now() >= deadline {
            let what = format!("the code was not approved within {} s; run the command again", timeout.as_secs());
            return Err(CliError::Unavailable { what });
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

/// The shell evaluates these values, and a server has chosen them.
fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_value_stays_text_in_the_shell() {
        let value = "a'; echo b $(echo c) `echo d`\n\\";
        let script = format!("printf %s {}", super::quoted(value));
        let ran = std::process::Command::new("sh").args(["-c", &script]).output().expect("a shell");
        assert_eq!(ran.stdout, value.as_bytes());
    }
}
