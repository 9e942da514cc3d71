//! `ashlar mirror verify`.

use super::report::Report;
use crate::control::Control;
use crate::error::reasons;
use crate::output::Output;
use crate::transfer::Progress;
use ashlar_mirror::{Mismatch, Verification};
use ashlar_types::mirror::Mirror;
use ashlar_types::{Name, format_bytes};
use serde::Serialize;

const RANGES_SHOWN: usize = 10;

#[derive(Serialize)]
struct VerifiedJson {
    point: String,
    data_bytes: u64,
    differing_bytes: u64,
    mismatches: Vec<RangeJson>,
}

#[derive(Serialize)]
struct RangeJson {
    volume: Name,
    offset: u64,
    length: u64,
}

pub async fn run(control: &Control, mirrors: Vec<Mirror>) -> Output {
    let mut report = Report::default();
    for mirror in &mirrors {
        let name = &mirror.name;
        let mut progress = Progress::new(format!("verifying {name}"), 0);
        match ashlar_mirror::verify(control.client(), mirror, |done, total| progress.set(done, total)).await {
            Ok(verification) => add(&mut report, name, verification),
            Err(error) => report.result(name, (), Some(format!("cannot verify mirror {name}: {}", reasons(&error)))),
        }
    }
    report.finish()
}

fn add(report: &mut Report, name: &Name, verification: Verification) {
    let Verification { point, data_bytes, differing_bytes, mismatches } = verification;
    let point = point.id.to_string();
    if differing_bytes == 0 {
        report.line(format!(
            "mirror {name}: point {point} is the same on both sides, with {} of data",
            format_bytes(data_bytes)
        ));
    }
    for Mismatch { volume, offset, len } in mismatches.iter().take(RANGES_SHOWN) {
        report.line(format!("volume {volume} differs within the {} at offset {offset}", format_bytes(*len)));
    }
    let error = (differing_bytes > 0).then(|| {
        format!(
            "the two sides of mirror {name} differ in ranges of {} in all; replace the replica's data by running \
             `ashlar mirror resync {name} --full` there",
            format_bytes(differing_bytes)
        )
    });
    let range = |Mismatch { volume, offset, len }| RangeJson { volume, offset, length: len };
    let mismatches = mismatches.into_iter().map(range).collect();
    report.result(name, VerifiedJson { point, data_bytes, differing_bytes, mismatches }, error);
}
