//! `ashlar doctor`: checks this host, before or after it joins a cluster. `ashlar health` checks the cluster.

mod files;
mod finding;
mod mtu;
mod network;
mod system;

use crate::error::CliError;
use crate::installation::Installation;
use crate::output::{Output, Table};
use crate::place::Place;
use crate::style;
use ashlar_trust::hosts::host_name;
use finding::{Finding, Status};
use serde::Serialize;

#[derive(Serialize)]
struct DoctorJson {
    host: String,
    status: Status,
    checks: Vec<Finding>,
}

pub async fn run(place: Option<Place>) -> Result<Output, CliError> {
    let place = Place::or_default(place)?;
    let installation = Installation::at(&place);
    let mut findings = system::check(&installation);
    if matches!(&place, Place::Folder(root) if !root.exists() && Place::default_folder().is_ok_and(|own| own == *root))
    {
        findings.push(Finding::skipped("metadata", "this user has no cluster here; select one with --cluster"));
    } else {
        findings.extend(files::check(&installation));
        findings.extend(network::check(&place, &installation).await);
    }
    Ok(report(findings))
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
