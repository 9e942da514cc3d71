//! Notifications survive crashes and outages, and never hold up a request.

use super::*;
use crate::deaths::Mortal;
use ashlar_types::control::ControlError;
use ashlar_volume_api::core::task::Pace;
use ashlar_wire_control::{MetadataService, ReplyFuture};
use std::collections::BTreeSet;
use std::time::Duration;

#[tokio::test]
async fn an_instance_may_die_at_any_request() {
    for last_arrives in [false, true] {
        for dies_at in 0.. {
            assert!(dies_at < 500, "the instance never finishes");
            let cluster = Arc::new(TestCluster::new());
            let way = Mortal::new(&cluster, dies_at, last_arrives);
            let in_place = || Parts { place: Some(PLACE.to_owned()), ..parts(NO_AUDIT) };
            let mortal = Sender::with(&cluster, way.clone(), in_place());
            let done = async {
                volume(&mortal.cloud).await;
                mortal.until_sent().await;
            };
            let has_died = tokio::select! { () = way.died() => true, () = done => false };
            let mut messages = mortal.queue.take();
            messages.extend(Sender::with(&cluster, cluster.clone(), in_place()).drain().await);
            let mut seen = BTreeSet::new();
            messages.retain(|message| seen.insert(message.to_string()));
            assert_eq!(names(&messages), ["volume.create.start", "volume.create.end"].repeat(cluster.sizes().len()));
            if !has_died {
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_hung_broker_holds_up_no_request_and_another_instance_takes_over() {
    let first = Sender::new(NO_AUDIT);
    first.queue.set(Mode::Hung);
    let id = volume(&first.cloud).await;
    eventually("an unconfirmed delivery", || !first.queue.take().is_empty()).await;
    first.cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    assert_eq!(first.service.backlog().events, 4);
    let cluster = &first.cloud.cluster;
    Sender::with(cluster, cluster.clone(), parts(NO_AUDIT)).sent(&["volume.create.*", "volume.delete.*"]).await;
}

#[tokio::test]
async fn one_instance_sends_for_all_in_order() {
    let first = Sender::new(NO_AUDIT);
    first.queue.set(Mode::Down);
    let id = volume(&first.cloud).await;
    let (cluster, pace) = (&first.cloud.cluster, Pace { silence_max: Duration::from_secs(3600), ..HASTE });
    let second = Sender::with(cluster, cluster.clone(), Parts { pace, ..parts(NO_AUDIT) });
    // More than one delivery holds.
    for (size, site) in (2..300).zip([&first, &second].into_iter().cycle()) {
        site.act(&id, json!({"os-extend": {"new_size": size}})).await;
    }
    first.queue.set(Mode::Up);
    let messages = first.drain().await;
    assert!(messages.chunks(2).map(|pair| pair[1]["payload"]["size"].as_u64()).eq((1..300).map(Some)));
    assert!(second.queue.take().is_empty());
}

#[tokio::test]
async fn a_full_backlog_drops_and_counts_new_events() {
    let site = Sender::new(Settings { backlog_bytes_max: 4000, ..NO_AUDIT });
    site.queue.set(Mode::Down);
    let first = volume(&site.cloud).await;
    for _ in 1..8 {
        volume(&site.cloud).await;
    }
    let backlog = site.service.backlog();
    assert!(backlog.bytes <= 4000 && backlog.dropped > 0, "{backlog:?}");
    site.queue.set(Mode::Up);
    let messages = site.drain().await;
    assert_eq!(messages.len() as u64 + backlog.dropped, 16);
    assert_eq!(messages[0]["payload"]["volume_id"], first);
    volume(&site.cloud).await;
    site.sent(&["volume.create.*"]).await;
}

#[tokio::test]
async fn large_metadata_is_left_out_so_that_no_event_is() {
    let site = Sender::new(NO_AUDIT);
    let metadata = |keys: usize| Value::from_iter((0..keys).map(|key| (key.to_string(), "x".repeat(250))));
    let id = site.cloud.add_until("available", "volume", json!({"size": 1, "metadata": metadata(100)})).await;
    assert_eq!(site.sent(&["volume.create.*"]).await["metadata"], json!([]));
    site.cloud.expect(200, ADMIN, "PUT /v3/os-quota-sets/aa01", json!({"quota_set": {"snapshots": 99}})).await;
    // With their metadata, the events of 10 need several records, and those of 45 exceed a transaction.
    for (count, keeps_metadata) in [(10, true), (45, false)] {
        let id = if keeps_metadata { id.clone() } else { volume(&site.cloud).await };
        for _ in 0..count {
            site.cloud.add_until("available", "snapshot", json!({"volume_id": id, "metadata": metadata(50)})).await;
        }
        site.drain().await;
        // On its way to the bin, a volume with large records takes several transactions, which all have room.
        let delete = format!("DELETE /v3/volumes/{id}?cascade=true&permanent=true");
        site.cloud.expect(202, MEMBER, &delete, Value::Null).await;
        let messages = site.drain().await;
        assert_eq!((messages.len(), messages[0]["payload"]["metadata"] != ""), (2 * count + 2, keeps_metadata));
    }
}

/// A metadata service whose records have reached their limit.
struct Full(Arc<TestCluster>);

impl MetadataService for Full {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        match &request {
            ControlRequest::RecordsChange(change)
                if change.put.iter().any(|(key, _)| key.as_str().starts_with("notification/")) =>
            {
                Box::pin(async { Err(ControlError::Limit("too many records".to_owned()).into()) })
            }
            _ => self.0.request(request),
        }
    }
}

#[tokio::test]
async fn a_deletion_succeeds_when_the_metadata_has_no_room_for_its_events() {
    let cloud = Cloud::new();
    let id = volume(&cloud).await;
    let site = Sender::with(&cloud.cluster, Arc::new(Full(cloud.cluster.clone())), parts(NO_AUDIT));
    site.cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{id}"), Value::Null).await;
    assert_eq!((site.service.backlog().dropped, cloud.cluster.sizes().len()), (2, 0));
}
