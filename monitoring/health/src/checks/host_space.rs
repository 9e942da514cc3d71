//! The hosts' own file systems, under OSD files, metadata directories and logs.

use super::{Context, capacity};
use crate::text::join;
use crate::{Code, LocalDirectory, Problem};
use ashlar_types::control::HostSpace;
use ashlar_types::{OsdId, format_bytes};
use std::collections::BTreeMap;

const GIB: u64 = 1 << 30;

/// With less than 2 % or 2 GiB available, whichever is more; on a file system of under 10 GiB, with less than a fifth.
fn is_low(space: &HostSpace) -> bool {
    space.is_full || space.available < (space.total / 50).max(2 * GIB).min(space.total / 5)
}

fn low(subject: impl ToString, holds: &str, space: HostSpace) -> Problem {
    let state = if space.is_full { "full" } else { "nearly full" };
    let (available, total) = (format_bytes(space.available), format_bytes(space.total));
    let what = format!("the file system that holds {holds} is {state}: {available} of {total} are free");
    Problem::new(Code::HostSpaceLow, subject, what).error_if(space.is_full).command("df -h")
}

pub(super) fn check(cx: &Context) -> Vec<Problem> {
    // OSDs of one host whose file systems have the same size are reported together.
    let mut shared: BTreeMap<(&str, u64), (Vec<OsdId>, HostSpace)> = BTreeMap::new();
    for (osd, usage) in cx.current_usage() {
        let Some(space) = usage.host.filter(is_low) else { continue };
        let (osds, worst) = shared.entry((cx.host_of(osd), space.total)).or_insert((Vec::new(), space));
        osds.push(osd);
        worst.available = worst.available.min(space.available);
        worst.is_full |= space.is_full;
    }
    let osds = shared.into_iter().map(|((host, _), (osds, space))| {
        low(host, &format!("the disk files of {} on host {host}", join(&osds)), space)
            .means("while it is full, writes fail with ENOSPC; reads, discards and deletions still work")
            .advice(format!(
                "delete other files there, enlarge the file system, or delete volumes and snapshots{}",
                capacity::purge_bin(cx)
            ))
            .affects(cx.pools_on(&osds))
            .on_osds(osds)
            .on_host(host)
    });
    let nodes = cx.snapshot.nodes.iter().filter_map(|node| {
        let holds = format!("the data directory of {} at {}", node.id, node.address);
        Some(of_metadata(node.id, &holds, node.host.filter(is_low)?))
    });
    osds.chain(nodes).chain(cx.snapshot.local_logs.iter().filter_map(of_local_logs)).collect()
}

pub(super) fn of_local_metadata(LocalDirectory { path, space }: &LocalDirectory) -> Option<Problem> {
    is_low(space).then(|| of_metadata(path, path, *space))
}

pub(super) fn of_local_logs(LocalDirectory { path, space }: &LocalDirectory) -> Option<Problem> {
    is_low(space).then(|| {
        low("logs", &format!("the logs in {path}"), *space)
            .means("while it is full, the daemons keep running, but their log lines are lost")
            .advice("delete or truncate logs and other files there, or enlarge the file system")
    })
}

fn of_metadata(subject: impl ToString, holds: &str, space: HostSpace) -> Problem {
    low(subject, holds, space)
        .means(
            "when it is full, the metadata node uses its reserve file; after that, it stops responding until space \
             is freed",
        )
        .advice("delete other files there or enlarge the file system; delete nothing in the data directory")
}
