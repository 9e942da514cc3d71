//! Where each OSD currently spends the time of its requests.

use super::load::mean_ms;
use crate::error::Result;
use ashlar_types::OsdId;
use ashlar_types::control::ControlRequest;
use ashlar_types::perf::{OsdPerf, PerfReport};
use ashlar_wire_control::ControlClient;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use utoipa::ToSchema;

/// OSDs report their histograms about once a second.
const WINDOW: Duration = Duration::from_millis(1500);

pub type OsdStages = BTreeMap<OsdId, Vec<Stage>>;

#[derive(Clone, Serialize, ToSchema)]
pub struct Stage {
    pub name: &'static str,
    pub mean_ms: f64,
}

/// Takes two samples, because the histograms count from the start of each process.
pub async fn measure(control: &ControlClient) -> Result<Arc<OsdStages>> {
    let before: Vec<OsdPerf> = control.call(ControlRequest::PerfStatus).await?;
    let before: BTreeMap<_, _> = before.into_iter().map(|osd| ((osd.osd, osd.boot), osd.stages)).collect();
    tokio::time::sleep(WINDOW).await;
    let after: Vec<OsdPerf> = control.call(ControlRequest::PerfStatus).await?;
    Ok(Arc::new(after.iter().map(|osd| (osd.osd, since(before.get(&(osd.osd, osd.boot)), &osd.stages))).collect()))
}

fn since(before: Option<&PerfReport>, after: &PerfReport) -> Vec<Stage> {
    let stages = after.iter().filter(|(stage, _)| stage.is_part()).filter_map(|(stage, total)| {
        let recent = before.and_then(|report| report.get(stage)).map_or_else(|| total.clone(), |old| total.since(old));
        Some(Stage { name: stage.name(), mean_ms: mean_ms(recent.sum() as f64, recent.count() as f64)? })
    });
    stages.collect()
}
