//! `ashlar totp`: the two-factor authentication of the user whom the `OS_*` variables name.

use crate::args::TotpCommand;
use crate::commands::prompt;
use crate::error::CliError;
use crate::output::{self, Output};
use ashlar_display::text::printable;
use ashlar_tenant::{Account, SessionError};
use hyper::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::io::{self, IsTerminal};

/// The light margin that scanners need, in modules.
const QUIET_ZONE: usize = 4;

#[derive(Serialize, Deserialize)]
struct StatusJson {
    enabled: bool,
    recovery_codes_left: usize,
}

#[derive(Serialize, Deserialize)]
struct RecoveryCodesJson {
    recovery_codes: Vec<String>,
}

#[derive(Deserialize)]
struct NewKey {
    key: String,
    qr_code: Vec<String>,
}

pub async fn run(command: TotpCommand) -> Result<Output, CliError> {
    let account = Account::open().await?;
    let password = || prompt::secret("password", "Enter your password:");
    let both_factors = || Ok::<_, CliError>(json!({ "password": password()?, "code": prompt::code()? }));
    match command {
        TotpCommand::Status => Ok(status(call(&account, Method::GET, "", Value::Null).await?)),
        TotpCommand::Enable => {
            let NewKey { key, qr_code } = call(&account, Method::POST, "/key", Value::Null).await?;
            if io::stderr().is_terminal() {
                output::note(&draw(&qr_code));
            }
            output::note(&format!("Add this key to your authenticator app: {}", printable(&key)));
            let (password, code) = (password()?, prompt::secret("code", "Enter the code that the app shows:")?);
            let body = json!({ "password": password, "key": key, "code": code });
            Ok(recovery_codes("Two-factor authentication is on.", call(&account, Method::PUT, "", body).await?))
        }
        TotpCommand::Disable => {
            account.request(Method::POST, "/session/totp/disable", &both_factors()?).await?;
            Ok(status(StatusJson { enabled: false, recovery_codes_left: 0 }))
        }
        TotpCommand::RecoveryCodes => {
            let codes = call(&account, Method::POST, "/recovery-codes", both_factors()?).await?;
            Ok(recovery_codes("The old recovery codes no longer work.", codes))
        }
    }
}

async fn call<T: DeserializeOwned>(account: &Account, method: Method, path: &str, body: Value) -> Result<T, CliError> {
    let reply = account.request(method, &format!("/session/totp{path}"), &body).await?;
    // The parser's message could quote a secret.
    Ok(serde_json::from_value(reply).map_err(|_| SessionError::InvalidReply { what: "second factor", source: None })?)
}

fn status(status: StatusJson) -> Output {
    let text = match status.enabled {
        true => format!("Two-factor authentication is on. Unused recovery codes: {}", status.recovery_codes_left),
        false => "Two-factor authentication is off.".to_owned(),
    };
    Output::new(text, status)
}

fn recovery_codes(news: &str, codes: RecoveryCodesJson) -> Output {
    let lines: Vec<String> = codes.recovery_codes.iter().map(|code| printable(code)).collect();
    let advice = "Keep these recovery codes apart from your phone. Each works once, and they are not shown again.";
    Output::new(format!("{news} {advice}\n{}", lines.join("\n")), codes)
}

/// Draws two rows in each line, black on white whatever the terminal's colours are.
fn draw(rows: &[String]) -> String {
    let is_dark = |x: usize, y: usize| {
        let row = y.checked_sub(QUIET_ZONE).and_then(|y| rows.get(y));
        row.zip(x.checked_sub(QUIET_ZONE)).is_some_and(|(row, x)| row.as_bytes().get(x) == Some(&b'1'))
    };
    let size = rows.len() + 2 * QUIET_ZONE;
    let line = |y: usize| {
        let cell = |x| [' ', '▀', '▄', '█'][usize::from(is_dark(x, y)) + 2 * usize::from(is_dark(x, y + 1))];
        format!("\x1b[30;107m{}\x1b[0m", (0..size).map(cell).collect::<String>())
    };
    (0..size).step_by(2).map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_qr_code_has_its_margin_and_two_rows_in_a_line() {
        let drawn = super::draw(&["101", "110", "011"].map(str::to_owned));
        let lines: Vec<&str> =
            drawn.lines().map(|line| &line["\x1b[30;107m".len()..line.len() - "\x1b[0m".len()]).collect();
        assert_eq!(lines.len(), 6);
        assert_eq!(lines[1..4], ["           ", "    █▄▀    ", "     ▀▀    "]);
    }
}
