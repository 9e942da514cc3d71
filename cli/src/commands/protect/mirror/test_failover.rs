//! `ashlar mirror test-failover`: creates and deletes writable clones of one point.

use super::report::Report;
use crate::args::TestFailoverArgs;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_ops::test_failover;
use ashlar_types::Name;
use ashlar_types::mirror::Mirror;
use serde::Serialize;

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum TestJson {
    Created { point: String, taken_at: u64, clones: Vec<Name> },
    Deleted { deleted: Vec<Name> },
}

pub async fn run(control: &Control, mirrors: Vec<Mirror>, args: &TestFailoverArgs) -> Output {
    let mut report = Report::default();
    let join = |names: &[Name]| names.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
    for mirror in &mirrors {
        let name = &mirror.name;
        let verb = if args.clean_up { "clean up the test of" } else { "test" };
        let done = run_one(control, mirror, args).await;
        match &done {
            Ok(TestJson::Created { point, taken_at, clones }) => {
                report.line(format!("mirror {name}: point {point} of {} cloned to {}", utc(*taken_at), join(clones)));
            }
            Ok(TestJson::Deleted { deleted }) if deleted.is_empty() => {
                report.line(format!("mirror {name} has no clones with the suffix {}", args.suffix));
            }
            Ok(TestJson::Deleted { deleted }) => report.line(format!("mirror {name}: {} deleted", join(deleted))),
            Err(_) => {}
        }
        let error = done.as_ref().err().map(|error| format!("cannot {verb} mirror {name}: {}", error.one_line()));
        report.result(name, done.ok(), error);
    }
    report.finish()
}

async fn run_one(control: &Control, mirror: &Mirror, args: &TestFailoverArgs) -> Result<TestJson, CliError> {
    if args.clean_up {
        return Ok(TestJson::Deleted { deleted: test_failover::clean_up(control, mirror, &args.suffix).await? });
    }
    let (point, clones) = test_failover::create(control, mirror, &args.suffix, args.point).await?;
    Ok(TestJson::Created { point: point.id.to_string(), taken_at: point.taken_at / 1000, clones })
}
