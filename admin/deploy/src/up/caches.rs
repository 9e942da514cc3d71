//! Applies `--cache` and `--cache-size` to the OSDs that `up` is about to add.

use super::{NO_OSD, Options, configs};
use crate::cluster_file::{ClusterFile, PendingOsd};
use crate::disk::division::{self, Drive};
use crate::disk::{self, names};
use crate::error::DeployError;
use crate::layout::Layout;

/// Records the cache of each pending OSD.
pub(super) fn assign(layout: &Layout, cluster: &mut ClusterFile, options: &Options) -> Result<(), DeployError> {
    if options.cache.is_none() && options.cache_bytes.is_none() {
        return Ok(());
    }
    let shared = options.cache.as_ref().map(|cache| names::cache_apart(cache, &options.disks)).transpose()?;
    if cluster.pending.is_empty() {
        let mut caches = cluster.osd.iter().filter_map(|osd| osd.cache.as_ref());
        let is_repeated = caches.any(|cache| shared.as_ref().is_none_or(|it| it == cache || names::is_same(it, cache)));
        let what = "--cache and --cache-size are for new OSDs only; use `ashlar osd cache add` for existing ones";
        return if is_repeated { Ok(()) } else { Err(DeployError::Usage { what: what.into() }) };
    }
    let size = |osd: &PendingOsd| osd.part_bytes.or(osd.bytes).or_else(|| disk::bytes(osd.disk.as_ref()?).ok());
    let disks: Vec<u64> = cluster.pending.iter().map(|osd| size(osd).unwrap_or(0)).collect();
    let path = shared.clone().unwrap_or_else(|| layout.osd_cache(NO_OSD));
    let config = configs::osd_config(layout, cluster, NO_OSD, &path, "127.0.0.1:0")?;
    // The metadata service may be down now. Its record decides when a part is overwritten.
    let is_gone = |id| cluster.osd_service(id).is_err();
    let drive = Drive { path: &path, cluster: config.cluster, is_gone: &is_gone, wipe: options.wipe };
    let sizes = match drive.plan_caches(&config, &disks, options.cache_bytes) {
        Err(DeployError::Division { reason, .. }) if shared.is_none() => {
            return Err(DeployError::Usage {
                what: format!("cannot create caches in {}: {reason}", layout.root().display()),
            });
        }
        sizes => sizes?,
    };
    for (osd, bytes) in cluster.pending.iter_mut().zip(sizes) {
        (osd.cache, osd.cache_bytes) = (shared.clone(), Some(bytes));
    }
    Ok(())
}

/// Creates the cache file that a pending OSD shares with the others, if it is missing.
pub(super) fn provide_shared(cluster: &ClusterFile, osd: &PendingOsd) -> Result<(), DeployError> {
    let Some(path) = &osd.cache else { return Ok(()) };
    let sharing = cluster.pending.iter().filter(|other| other.cache == osd.cache);
    let sizes: Vec<u64> = sharing.filter_map(|other| other.cache_bytes).collect();
    // As a refusal, a wrong path is forgotten instead of failing every later `up` (U2).
    division::provide_file(path, &sizes).map_err(|error| division::refusal(path, error.one_line()))
}
