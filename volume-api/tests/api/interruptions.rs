//! Requests and tasks whose commands the cluster refuses for a while, and operators' changes during that time.

use crate::support::intercepted::Intercepted;
use crate::support::resources::{name_of, volume};
use crate::support::{Cloud, MEMBER, TestCluster};
use ashlar_types::control::{ControlError, ControlRequest as R};
use ashlar_volume_api::core::task::Pace;
use ashlar_volume_api::service::Service;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

fn busy() -> Result<(), ControlError> {
    Err(ControlError::Unavailable("try again in a moment".to_owned()))
}

fn cloud() -> (Cloud, Arc<Intercepted>) {
    cloud_at(Pace::default())
}

fn cloud_at(pace: Pace) -> (Cloud, Arc<Intercepted>) {
    let cluster = Arc::new(TestCluster::new());
    let link = Intercepted::new(cluster.clone());
    (Cloud::of(Service::with_pace(link.clone(), pace), cluster), link)
}

async fn copy(cloud: &Cloud, source: &str) -> String {
    cloud.add("volume", json!({"source_volid": source, "size": 2})).await
}

async fn extend(cloud: &Cloud, id: &str) {
    cloud.expect(202, MEMBER, &format!("POST /v3/volumes/{id}/action"), json!({"os-extend": {"new_size": 2}})).await;
}

#[tokio::test]
async fn a_transient_refusal_is_a_503_and_leaves_nothing_behind() {
    let (cloud, link) = cloud();
    let id = volume(&cloud).await;
    link.set(|_| busy());
    cloud.expect(503, MEMBER, "POST /v3/volumes", json!({"volume": {"size": 1}})).await;
    cloud.expect(503, MEMBER, "POST /v3/snapshots", json!({"snapshot": {"volume_id": id}})).await;
    cloud.expect(503, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    let limits = cloud.expect(200, MEMBER, "GET /v3/limits", Value::Null).await;
    assert_eq!(limits["limits"]["absolute"]["totalGigabytesUsed"], 1);
}

#[tokio::test]
async fn a_task_outlasts_transient_refusals() {
    let (cloud, link) = cloud();
    let mut refusals = 0..3;
    link.set(move |command| match command {
        R::VolumeClone { .. } if refusals.next().is_some() => busy(),
        _ => Ok(()),
    });
    let id = copy(&cloud, &volume(&cloud).await).await;
    cloud.until("available", "volumes", &id).await;
}

#[tokio::test]
async fn a_waiting_extension_ends_when_an_operator_overtakes_it_or_at_its_deadline() {
    async fn waiting_extension(patience: Duration) -> (Cloud, String) {
        let (cloud, link) = cloud_at(Pace { sign_every: Duration::from_millis(20), patience, ..Pace::default() });
        let id = volume(&cloud).await;
        link.set(|_| busy());
        extend(&cloud, &id).await;
        (cloud, id)
    }

    let (cloud, overtaken) = waiting_extension(Pace::default().patience).await;
    cloud.cluster.ask(R::VolumeExtend { name: name_of(&overtaken), size: 5 << 30 }).expect("extended");
    assert_eq!(cloud.until("available", "volumes", &overtaken).await["size"], 5);

    let (cloud, late) = waiting_extension(Duration::from_secs(1)).await;
    assert_eq!(cloud.until("error_extending", "volumes", &late).await["size"], 1);
}

#[tokio::test]
async fn a_running_task_follows_its_volume_when_another_volume_takes_the_name() {
    let (cloud, link) = cloud();
    let (source, cluster) = (volume(&cloud).await, cloud.cluster.clone());
    let mut other = Some(name_of(&source));
    link.set(move |command| {
        if let R::VolumeExtend { name, .. } = command
            && let Some(other) = other.take()
        {
            cluster.ask(R::VolumeRename { name: name.clone(), to: "moved".parse().expect("a name") })?;
            cluster.ask(R::VolumeRename { name: other, to: name.clone() })?;
        }
        Ok(())
    });
    let id = copy(&cloud, &source).await;
    cloud.until("available", "volumes", &id).await;
    assert_eq!(cloud.cluster.sizes(), [("moved".to_owned(), 2 << 30), (format!("volume-{id}"), 1 << 30)].into());
    assert!(cloud.cluster.snapshots().is_empty());
}

#[tokio::test]
async fn a_volume_that_the_cluster_deletes_during_its_creation_is_an_error() {
    let (cloud, link) = cloud();
    let cluster = cloud.cluster.clone();
    link.set(move |command| match command {
        R::VolumeExtend { name, .. } => {
            cluster.ask(R::VolumeDelete { name: name.clone(), with_snapshots: false }).map(drop)
        }
        _ => Ok(()),
    });
    let id = copy(&cloud, &volume(&cloud).await).await;
    cloud.until("error", "volumes", &id).await;
    cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    assert_eq!(cloud.cluster.sizes().len(), 1);
}
