//! The metric families of a cluster with two sites.

use super::cluster::gauge;
use ashlar_health::sites::{SiteReport, SiteState};
use ashlar_metrics::{Page, seconds};

pub(super) fn collect(page: &mut Page, report: &SiteReport) {
    for site in &report.sites {
        for (name, help, value) in [
            ("site_up", "Whether an OSD of the site is up.", site.state != SiteState::Down),
            ("site_in_sync", "Whether the site has every write to stretched pools.", site.pools_behind.is_empty()),
            ("site_preferred", "Whether the site is preferred in a partition.", site.preferred),
            ("site_loss_survivable", "Whether stretched pools would stay writable without it.", site.if_lost.survives),
        ] {
            gauge(page, name, help, &[("zone", site.name.as_str())], value.into());
        }
    }
    for witness in &report.witnesses {
        let labels = &[("mds", witness.node.as_str())];
        gauge(page, "witness_up", "Whether the leader hears the witness.", labels, witness.up.into());
    }
    for (link, micros) in [("sites", report.round_trip_micros), ("witness", report.witness_round_trip_micros)] {
        if let Some(micros) = micros {
            let help = "Round trip from the leader to the other site or to the witness.";
            page.gauge("site_round_trip_seconds", help).add(&[("link", link)], seconds(micros));
        }
    }
}
