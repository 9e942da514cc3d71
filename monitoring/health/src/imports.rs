//! What operators are told about a volume that still reads its source.

use ashlar_types::job::JobInfo;
use ashlar_types::source::Importing;

/// Says for how long the source has to stay available.
pub fn dependence(import: &Importing, is_paused: bool) -> String {
    let Importing { name, source, job, .. } = import;
    if import.is_in_bin {
        format!(
            "volume {name} in the bin still depends on {source}; without that source, it cannot be restored in full"
        )
    } else if is_paused {
        format!("volume {name} still depends on {source}, and will until you resume {job} and it finishes")
    } else {
        format!("volume {name} depends on {source} until {job} finishes")
    }
}

/// The advice for a job that cannot read its source. `None` for any other trouble.
pub fn cure(import: &Importing, job: &JobInfo) -> Option<String> {
    job.trouble.as_ref().filter(|trouble| trouble.starts_with("cannot read")).map(|_| revival(import))
}

pub(crate) fn revival(import: &Importing) -> String {
    let Importing { name, source, .. } = import;
    let command = match &import.backup {
        Some(id) => format!("`ashlar backup restore {id} {name} --instant`"),
        None => format!("`ashlar volume import --live URL {name}` with the source's present address"),
    };
    let first = if import.is_in_bin { "restore the volume from the bin and " } else { "" };
    format!("bring the server of {source} back, or {first}repeat {command}")
}
