//! What is only said of a snapshot, and changes nothing in the cluster.

use super::{Snapshot, Status};
use crate::core::{Caller, Draft, Fault};

/// What an administrator says that its status is.
pub fn reset(draft: &mut Draft<'_>, caller: &Caller, id: &str, status: Status) -> Result<(), Fault> {
    let snapshot = draft.state().visible::<Snapshot>(caller, id)?;
    draft.put(&Snapshot { status, updated_at: Some(draft.now()), ..(**snapshot).clone() });
    Ok(())
}

/// How far the compute service is with a snapshot that it makes itself.
pub fn report(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: &str,
    status: Status,
    progress: Option<&str>,
) -> Result<(), Fault> {
    let snapshot = draft.state().visible::<Snapshot>(caller, id)?;
    let follows: &[Status] = match snapshot.status {
        Status::Creating => &[Status::Creating, Status::Available, Status::Error],
        Status::Deleting => &[Status::Deleting, Status::ErrorDeleting],
        _ => &[],
    };
    if !follows.contains(&status) {
        return Err(Fault::bad_request(format!(
            "Provided snapshot status {} not allowed for snapshot with status {}.",
            status.word(),
            snapshot.status.word()
        )));
    }
    let is_percentage = |text: &str| {
        let number = text.strip_suffix('%').and_then(|digits| digits.parse::<u8>().ok());
        number.is_some_and(|number| number <= 100)
    };
    if progress.is_some_and(|progress| !is_percentage(progress)) {
        return Err(Fault::bad_request("Invalid input: progress must be a percentage, such as 80%."));
    }
    let progress = progress.map(str::to_owned).or_else(|| snapshot.progress.clone());
    draft.put(&Snapshot { status, progress, updated_at: Some(draft.now()), ..(**snapshot).clone() });
    Ok(())
}
