//! `ashlar doctor`: prints the results of this host's checks.

use crate::error::CliError;
use crate::output::{Output, Table};
use crate::style;
use ashlar_deploy::doctor::{self, Finding, Status};
use ashlar_deploy::place::Place;
use ashlar_trust::hosts::host_name;
use serde::Serialize;

#[derive(Serialize)]
struct DoctorJson {
    host: String,
    status: Status,
    checks: Vec<Finding>,
}

pub async fn run(place: Option<Place>) -> Result<Output, CliError> {
    Ok(report(doctor::check(&Place::or_default(place)?).await))
}

fn report(checks: Vec<Finding>) -> Output {
    let mut table = Table::new(&["STATUS", "CHECK", "RESULT"]);
    for finding in &checks {
        let status = match finding.status {
            Status::Skipped => "skipped".to_owned(),
            Status::Ok => style::good("ok"),
            Status::Warning => style::warning("warning"),
            Status::Error => style::bad("error"),
        };
        table.row([status, finding.check.to_owned(), finding.message.clone()]);
        if let Some(remedy) = &finding.remedy {
            table.row([String::new(), String::new(), format!("  next: {remedy}")]);
        }
    }
    let errors = checks.iter().filter(|finding| finding.status == Status::Error).count();
    let failure = (errors > 0).then(|| format!("{errors} of {} checks failed", checks.len()));
    let status = checks.iter().map(|finding| finding.status).fold(Status::Ok, Status::max);
    Output::new(table.render(), DoctorJson { host: host_name(), status, checks }).failed(failure)
}
