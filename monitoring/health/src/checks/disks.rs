//! Disks that have returned damaged data or I/O errors, or that predict their own failure.

use super::{Context, rebuild, share_an_osd};
use crate::text::{count, join, utc};
use crate::{Code, Problem};
use ashlar_types::OsdId;
use ashlar_types::monitoring::MediaErrors;

/// A few bad sectors can be an accident; this many mean that the disk is failing.
pub(super) const FAILING_FROM: u64 = 100;

/// An OSD has one set of counts for its disk and its cache, so they are symptoms if a drive is known to fail.
pub(super) fn add(cx: &Context, problems: &mut Vec<Problem>) {
    let disks = cx.snapshot.monitor.media.iter().filter(|(osd, _)| cx.view.osds.contains_key(osd));
    let mut found: Vec<Problem> = disks.filter_map(|(osd, media)| of_disk(cx, *osd, media)).collect();
    for cause in problems.iter_mut().filter(|it| matches!(it.code, Code::CacheFailing | Code::DriveDown)) {
        let (explained, others): (Vec<Problem>, Vec<Problem>) = found.into_iter().partition(|it| {
            it.code == Code::DiskMediaErrors && share_an_osd(cause, it) && cx.cache_of(it.osds[0]).is_some()
        });
        found = others;
        // The counts outlast the cache, and would then be blamed on the disk.
        if cause.code == Code::CacheFailing && !explained.is_empty() {
            let clear = join(explained.iter().map(|it| format!("`ashlar health clear {}`", it.osds[0])));
            cause.what_to_do += &format!("; afterwards, run {clear}, since only new errors point to the disk");
        }
        for errors in explained {
            cause.absorb(errors.means("the failing drive can have caused them").advice("deal with that drive first"));
        }
    }
    problems.extend(found);
}

fn of_disk(cx: &Context, osd: OsdId, media: &MediaErrors) -> Option<Problem> {
    if media.counts.total() == 0 && media.smart_passed != Some(false) {
        return None;
    }
    let disk = format!("the disk of {osd} on host {}", cx.host_of(osd));
    let (drain, command) = rebuild::drain(cx, osd);
    let errors = (media.counts.total() > 0).then(|| {
        let last = media.last_error_at.map(|at| format!("; the last error was at {}", utc(at))).unwrap_or_default();
        let smart = if media.smart_passed == Some(true) { "; its SMART self-assessment still passes" } else { "" };
        let (device, culprit) = match cx.cache_of(osd).filter(|_| media.smart_passed != Some(false)) {
            Some(cache) => {
                (format!("{disk}, or its cache drive {cache},"), "the device that `dmesg` and its log blame")
            }
            None => (disk.clone(), "the disk"),
        };
        cx.of_osd(Code::DiskMediaErrors, osd, format!("{device} has media errors: {}", describe(media)))
            .error_if(media.counts.total() >= FAILING_FROM)
            .means(format!("a disk that has damaged data is likely to damage more{last}{smart}"))
            .advice(format!(
                "{drain}, and replace {culprit}; to keep it, reset the counts with `ashlar health clear {osd}`"
            ))
            .command(&command)
    });
    if media.smart_passed != Some(false) {
        return errors;
    }
    let mut problem = cx
        .of_osd(Code::DiskSmartFailed, osd, format!("{disk} fails its SMART self-assessment"))
        .error()
        .means("the disk predicts its own failure")
        .advice(format!("{drain}, and replace the disk now"))
        .command(command);
    errors.into_iter().for_each(|errors| problem.absorb(errors));
    Some(problem)
}

fn describe(MediaErrors { counts, .. }: &MediaErrors) -> String {
    let kinds = [
        (counts.repaired_blocks, "repaired block"),
        (counts.lost_blocks, "lost block"),
        (counts.io_errors, "I/O error"),
    ];
    join(kinds.into_iter().filter(|(number, _)| *number > 0).map(|(number, noun)| count(number, noun)))
}
