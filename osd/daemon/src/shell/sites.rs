//! Links to the other site of a stretched cluster use compact frames.

use super::{Core, Shell};
use ashlar_types::OsdId;
use ashlar_types::view::ClusterView;
use std::collections::BTreeSet;

impl<C: Core> Shell<C> {
    /// Call it before [`Shell::follow_tls`], which records the view's revision.
    pub(super) fn follow_sites(&mut self, view: &ClusterView) {
        // A difference omits an unchanged layout.
        if view.revision <= self.view_revision || view.layout.is_none() {
            return;
        }
        self.other_site = other_site(view, self.osd).unwrap_or_default();
        for key in self.other_site.iter().filter_map(|osd| self.links.get(osd)?.key) {
            if let Some(connection) = self.connections.get_mut(&key) {
                connection.use_compact_frames();
            }
        }
    }
}

/// `None` unless the cluster is stretched, and `own` is in one of its sites.
fn other_site(view: &ClusterView, own: OsdId) -> Option<BTreeSet<OsdId>> {
    let zones = view.sites()?.zones.as_ref()?;
    let other = &zones[1 - zones.iter().position(|zone| zone == view.zone_of(own))?];
    Some(view.layout.as_ref()?.osds.keys().copied().filter(|osd| view.zone_of(*osd) == other).collect())
}
