//! What is only said of a snapshot, and changes nothing in the cluster.

use super::{Snapshot, Status, visible};
use crate::core::volume::{check_metadata, check_text};
use crate::core::{Caller, Draft, Fault};
use std::collections::BTreeMap;

/// What a client changes of it by PUT. `None` leaves it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpdateSnapshot {
    pub name: Option<Option<String>>,
    pub description: Option<Option<String>>,
    pub metadata: Option<BTreeMap<String, String>>,
}

pub fn update(draft: &mut Draft<'_>, caller: &Caller, id: &str, update: &UpdateSnapshot) -> Result<Snapshot, Fault> {
    let mut snapshot = (**visible(draft.state(), caller, id)?).clone();
    for (field, new) in [(&mut snapshot.name, &update.name), (&mut snapshot.description, &update.description)] {
        if let Some(new) = new {
            new.iter().try_for_each(|text| check_text(text))?;
            field.clone_from(new);
        }
    }
    if let Some(metadata) = &update.metadata {
        check_metadata(metadata)?;
        snapshot.metadata.clone_from(metadata);
    }
    snapshot.updated_at = Some(draft.now());
    draft.put(&snapshot);
    Ok(snapshot)
}

/// What an administrator says that its status is.
pub fn reset(draft: &mut Draft<'_>, caller: &Caller, id: &str, status: Status) -> Result<(), Fault> {
    let snapshot = visible(draft.state(), caller, id)?;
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
    let snapshot = visible(draft.state(), caller, id)?;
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
