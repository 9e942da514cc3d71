//! Data that is lost, damaged or inconsistent, and that the cluster could not repair.

use super::Context;
use crate::text::name_some;
use crate::{Code, Problem};
use ashlar_types::PgId;
use ashlar_types::scrub::PgScrub;

pub(super) fn check(cx: &Context) -> Vec<Problem> {
    let of_pgs = [salvaged(cx), inconsistent(cx), unrepaired(cx)].into_iter().flatten();
    let lost = cx.snapshot.usage.iter().filter(|(_, usage)| usage.lost_blocks > 0).map(|(osd, usage)| {
        let what = format!("{osd} has {} damaged blocks that could not be repaired from any copy", usage.lost_blocks);
        cx.of_osd(Code::DataDamaged, *osd, what)
            .means("reads of these blocks fail")
            .advice(
                "restore the data from a backup, and replace this disk unless the loss came from another disk; \
                 restarting the OSD resets the count",
            )
            .command(format!("ashlar scrub --deep --osd {} --wait", osd.0))
    });
    of_pgs.chain(lost).map(Problem::error).collect()
}

fn salvaged(cx: &Context) -> Option<Problem> {
    let pgs: Vec<PgId> = cx.view.codings.iter().filter(|(_, coding)| coding.is_salvaged).map(|(pg, _)| *pg).collect();
    (!pgs.is_empty()).then(|| {
        let what = format!("more shards were lost than the erasure code tolerates in {}", name_some(pgs.iter()));
        Problem::new(Code::DataLost, "", what)
            .means(
                "blocks that cannot be reconstructed from the remaining shards return I/O errors; if no in-sync \
                 member survived, they may return stale data or zeroes",
            )
            .advice(
                "overwrite or discard those blocks, or restore the volumes from backups and delete the damaged \
                 volumes and their snapshots; the problem clears when `ashlar scrub --deep --wait` finds no errors",
            )
            .command("ashlar scrub --deep --wait")
            .affects(cx.pools_of(pgs))
    })
}

/// The PGs whose last scrub counted any, and the sum of the counts.
fn found_by_scrubs(cx: &Context, count: fn(&PgScrub) -> u64) -> (Vec<PgId>, u64) {
    let found = cx.view.scrubs.iter().filter(|(_, scrub)| count(scrub) > 0);
    (found.map(|(pg, _)| *pg).collect(), cx.view.scrubs.values().map(count).sum())
}

fn inconsistent(cx: &Context) -> Option<Problem> {
    let (pgs, chunks) = found_by_scrubs(cx, PgScrub::mismatches);
    let first = pgs.first()?;
    let primary = cx.view.pgs.get(first).and_then(|pg| pg.primary).map_or("the primary".into(), |osd| osd.to_string());
    let scrub = format!("ashlar scrub --deep --pg {first} --wait");
    let what = format!("copies differ in {chunks} chunks of {}", name_some(pgs.iter()));
    let problem = Problem::new(Code::DataInconsistent, "", what)
        .means(
            "each copy passes its own checksums, but their contents differ, so the result of a read depends on \
             which OSD serves it",
        )
        .advice(format!(
            "run `{scrub}` to check again and update stale copies; if the problem persists, find the chunks and \
             OSDs in the log of {primary}, copy the volumes' data elsewhere, and see the section on scrubs in \
             docs/guide/recover.md"
        ));
    Some(problem.command(scrub).affects(cx.pools_of(pgs)))
}

fn unrepaired(cx: &Context) -> Option<Problem> {
    let (pgs, blocks) = found_by_scrubs(cx, PgScrub::unrepaired_blocks);
    let scrub = format!("ashlar scrub --deep --pg {} --wait", pgs.first()?);
    let what = format!("{blocks} damaged blocks are left in {}", name_some(pgs.iter()));
    let problem = Problem::new(Code::DataDamaged, "", what)
        .means("the scrub could not reach a good copy of these blocks; if none exists, reading them fails")
        .advice(format!(
            "start all OSDs, then run `{scrub}`; restore any data that is still damaged from a backup, and scrub again"
        ));
    Some(problem.command(scrub).affects(cx.pools_of(pgs)))
}
