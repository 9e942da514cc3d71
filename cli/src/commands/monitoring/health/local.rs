//! What this machine shows and no daemon reports: its file systems, and the processes of `ashlar up`.

use ashlar_deploy::cluster_file::ClusterFile;
use ashlar_deploy::config::{self, MdsConfig};
use ashlar_deploy::layout::{Layout, Service};
use ashlar_deploy::place::Place;
use ashlar_deploy::process;
use ashlar_health::LocalDirectory;
use ashlar_types::monitoring::{DaemonId, DaemonKind, MonitorStatus};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub struct Local {
    pub metadata: Vec<LocalDirectory>,
    /// `None` if the logs share a file system with a metadata directory.
    pub logs: Option<LocalDirectory>,
}

pub fn measure(place: &Place) -> Local {
    let measure = |path: &PathBuf| {
        Some(LocalDirectory { path: path.display().to_string(), space: ashlar_host_space::measure_at(path)? })
    };
    let device = |path: &Path| std::fs::metadata(path).ok().map(|found| found.dev());
    let (metadata, logs) = directories(place).unwrap_or_default();
    let logs = logs.filter(|logs| metadata.iter().all(|path| device(path) != device(logs)));
    Local { metadata: metadata.iter().filter_map(measure).collect(), logs: logs.as_ref().and_then(measure) }
}

/// The daemons whose process exists, if `place` is a directory of `ashlar up`.
pub fn processes(place: &Place, monitor: &MonitorStatus) -> Option<BTreeSet<DaemonId>> {
    let Place::Folder(folder) = place else { return None };
    let layout = Layout::new(folder).ok()?;
    let cluster = ClusterFile::load(&layout).ok()??;
    let id_of = |service: Service| match service {
        Service::Mds(id) => Some(DaemonId::from(id)),
        Service::Osd(id) => Some(DaemonId::from(id)),
        Service::Gateway(number) => Some(DaemonId::new(DaemonKind::Gateway, &cluster.gateway(number).name)),
        Service::Api => {
            let address = &cluster.api.as_ref()?.address;
            let own = monitor.daemons.iter().find(|it| it.id.kind == DaemonKind::Api && it.info.address == *address);
            own.map(|status| status.id.clone())
        }
    };
    let runs = |service: &Service| matches!(process::running(&layout.pid_file(*service)), Ok(Some(_)));
    Some(cluster.services().into_iter().filter(runs).filter_map(id_of).collect())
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
