//! Problems with the hosts' own file systems, under OSD files, metadata directories and logs.

use super::{Problem, join};
use crate::cluster_file::ClusterFile;
use crate::config::{self, MdsConfig};
use crate::layout::{Layout, Service};
use crate::place::Place;
use ashlar_types::control::{HostSpace, MdsNode, OsdUsage};
use ashlar_types::view::ClusterView;
use ashlar_types::{OsdId, format_bytes};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const GIB: u64 = 1 << 30;

/// With less than 2 % or 2 GiB available, whichever is more; on a file system of under 10 GiB, with less than a fifth.
fn is_low(space: HostSpace) -> bool {
    space.is_full || space.available < (space.total / 50).max(2 * GIB).min(space.total / 5)
}

fn describe(holds: &str, space: HostSpace) -> String {
    let state = if space.is_full { "full" } else { "nearly full" };
    let (available, total) = (format_bytes(space.available), format_bytes(space.total));
    format!("the file system that holds {holds} is {state}: {available} of {total} are free")
}

/// By what running daemons report.
pub fn of_daemons(view: &ClusterView, usage: &BTreeMap<OsdId, OsdUsage>, nodes: &[MdsNode]) -> Vec<Problem> {
    // OSDs of one host whose file systems have the same size are reported together.
    let mut shared: BTreeMap<(&str, u64), (Vec<OsdId>, HostSpace)> = BTreeMap::new();
    for osd in view.osds.values().filter(|osd| osd.up) {
        let Some(space) = usage.get(&osd.id).and_then(|usage| usage.host).filter(|space| is_low(*space)) else {
            continue;
        };
        let (osds, worst) = shared.entry((&osd.host, space.total)).or_insert((Vec::new(), space));
        osds.push(osd.id);
        worst.available = worst.available.min(space.available);
        worst.is_full |= space.is_full;
    }
    let osds = shared.into_iter().map(|((host, _), (osds, space))| Problem {
        what: describe(&format!("the disk files of {} on host {host}", join(&osds)), space),
        means: "while it is full, writes fail with ENOSPC; reads, discards and deletions still work".into(),
        what_to_do: "delete other files there, enlarge the file system, or delete volumes and snapshots \
                     and empty the bin (`ashlar bin purge`)"
            .into(),
    });
    let nodes = nodes.iter().filter_map(|node| {
        let space = node.host.filter(|space| is_low(*space))?;
        Some(of_metadata(&format!("the data directory of {} at {}", node.id, node.address), space))
    });
    osds.chain(nodes).collect()
}

fn of_metadata(holds: &str, space: HostSpace) -> Problem {
    Problem {
        what: describe(holds, space),
        means: "when it is full, the metadata node uses its reserve file; after that, it stops responding until \
                space is freed"
            .into(),
        what_to_do: "delete other files there or enlarge the file system; delete nothing in the data directory".into(),
    }
}

/// By what this machine shows: the logs of `ashlar up`, and without a leader to report them, the metadata directories.
pub fn of_this_host(place: &Place, has_leader: bool) -> Vec<Problem> {
    let low = |path: &Path| ashlar_host_space::measure_at(path).filter(|space| is_low(*space));
    let device = |path: &Path| std::fs::metadata(path).ok().map(|found| found.dev());
    let (metadata, logs) = directories(place).unwrap_or_default();
    let unreported = metadata.iter().filter(|_| !has_leader);
    let mut problems: Vec<Problem> =
        unreported.filter_map(|path| Some(of_metadata(&path.display().to_string(), low(path)?))).collect();
    if let Some(logs) = logs.filter(|logs| metadata.iter().all(|path| device(path) != device(logs)))
        && let Some(space) = low(&logs)
    {
        problems.push(Problem {
            what: describe(&format!("the logs in {}", logs.display()), space),
            means: "while it is full, the daemons keep running, but their log lines are lost".into(),
            what_to_do: "delete or truncate logs and other files there, or enlarge the file system".into(),
        });
    }
    problems
}

/// The data directories of this machine's metadata nodes, and the directory of logs.
fn directories(place: &Place) -> Option<(Vec<PathBuf>, Option<PathBuf>)> {
    match place {
        Place::Folder(folder) => {
            let layout = Layout::new(folder).ok()?;
            let cluster = ClusterFile::load(&layout).ok()??;
            let metadata = cluster.mds.iter().map(|mds| layout.mds_data(mds.id)).collect();
            Some((metadata, layout.log(Service::Api).parent().map(Path::to_owned)))
        }
        Place::Host(folder) => Some((vec![config::load::<MdsConfig>(&folder.config("mds")).ok()?.data_dir], None)),
        Place::Addresses(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::layout::FailureDomain;

    #[test]
    fn osds_are_named_by_host_before_their_file_system_is_full() {
        let view = crate::placement::tests::view(&["a", "a", "b", "c"], 2, FailureDomain::Host);
        let report = |(osd, available): (u32, u64)| {
            let host = Some(HostSpace { total: 1000 * GIB, available: available * GIB, is_full: available == 0 });
            (OsdId(osd), OsdUsage { host, ..OsdUsage::default() })
        };
        let problems = of_daemons(&view, &[(1, 19), (2, 19), (3, 0), (4, 20)].map(report).into(), &[]);
        assert_eq!(problems.len(), 2, "{problems:?}");
        assert!(problems[0].what.contains("osd.1, osd.2 on host a is nearly full: 19GiB of"), "{problems:?}");
        assert!(problems[1].what.contains("osd.3 on host b is full"), "{problems:?}");
    }
}
