//! What a stopped OSD knows of its PGs, for a restore of the metadata. Reads only.

use super::offline::{Offline, ReadAt};
use ashlar_types::survey::{PgSurvey, Survey};

/// `None`: this is no OSD's disk.
pub fn survey(read: ReadAt<'_>) -> Option<Survey> {
    let offline = Offline::load(read);
    let identity = offline.identity()?;
    let is_damaged = offline.state.damaged || !offline.problems.is_empty();
    let pgs = offline.state.pgs.iter().map(|(pg, mem)| {
        let survey = PgSurvey {
            promised: mem.state.promised,
            fences: mem.state.fences.clone(),
            committed: mem
                .directory
                .iter()
                .filter(|entry| !entry.chunk().is_shards())
                .map(|entry| (entry.chunk(), mem.versions(entry.chunk()).committed))
                .collect(),
            prepared: mem.prepared.keys().copied().collect(),
            rolled_back: mem.state.rolled_back.clone(),
        };
        (*pg, survey)
    });
    Some(Survey { cluster: identity.cluster, osd: identity.osd, is_damaged, pgs: pgs.collect() })
}
