//! A large cluster returns after a power cut: all daemons start at the same moment, and every guest opens its volume.

use super::hollow::{self, Osd};
use super::nodes::Nodes;
use super::{OSDS_PER_HOST, PATIENCE, count_downs, name};
use crate::error::BenchError;
use crate::library::{is_in_sync, load_runtime};
use crate::progress;
use crate::report::{Bar, Verdict};
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use ashlar_trust::Role;
use ashlar_types::control::ControlRequest;
use ashlar_types::{BootId, Revision};
use serde_json::json;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const SECOND_BOOT: BootId = BootId(hollow::FIRST_BOOT.0 - 1);

/// The nodes have been killed, and the runtimes of the hollow daemons have ended.
pub(super) fn run(
    sandbox: &Sandbox,
    settings: &Settings,
    mut nodes: Nodes,
    osds: Vec<Osd>,
) -> Result<Verdict, BenchError> {
    progress::say("starting all daemons at once");
    nodes.restart(sandbox, &settings.ashlar)?;
    let (decoder, count) = (load_runtime()?, osds.len());
    load_runtime()?.block_on(async {
        let (began, downs) = (Instant::now(), count_downs(&nodes.admin));
        let (mut registering, mut opening) = (JoinSet::new(), JoinSet::new());
        for (number, own) in (0..).zip(osds.chunks(OSDS_PER_HOST as usize)) {
            let host = name("host", number).to_string();
            let credentials = nodes.issue(Role::Osd, &host)?;
            for osd in own {
                let restarted = osd.clone().restart(nodes.client(&credentials)?, host.clone(), SECOND_BOOT);
                let decoder = decoder.handle().clone();
                registering
                    .spawn(async move { restarted.await.map(|osd| drop(decoder.spawn(osd.follow_view(count)))) });
            }
            let (control, decoder) = (nodes.client(&nodes.issue(Role::Gateway, &host)?)?, decoder.handle().clone());
            opening.spawn(async move {
                hollow::start_gateway(control.clone(), host.clone(), SECOND_BOOT, &decoder).await?;
                hollow::open_volumes(control, host, SECOND_BOOT).await
            });
        }
        let mut details = json!({});
        let mut reached = |what: &str| {
            let (seconds, downs) = (began.elapsed().as_secs_f64(), downs.load(Ordering::Relaxed));
            println!("{what} after {seconds:.0} s; OSDs marked down so far: {downs}");
            details[what] = json!(seconds);
        };
        registering.join_all().await.into_iter().collect::<Result<(), _>>()?;
        reached("all OSDs are registered");
        while !is_in_sync(&nodes.admin.call(ControlRequest::ViewSince { revision: Revision(0) }).await?) {
            if began.elapsed() > PATIENCE {
                return Err(BenchError::Late { what: "getting all PGs in sync".to_owned(), waited: PATIENCE });
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        reached("all PGs are in sync");
        opening.join_all().await.into_iter().collect::<Result<(), _>>()?;
        reached("all volumes are open");
        let bars = vec![Bar::at_most("OSDs marked down", downs.load(Ordering::Relaxed) as f64, 0.0, "")];
        Ok(Verdict { bars, details })
    })
}
