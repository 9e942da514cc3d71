//! Limits the requests that one caller has at the node, so that a caller who floods it waits and the others do not.

use crate::caller::Caller;
use ashlar_mds_core::node::is_bulk_read;
use ashlar_types::control::{ControlError, ControlRequest};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// All OSDs of a host are one caller, since they share a certificate.
const REQUESTS_PER_CALLER: u32 = 128;
/// What a bulk read counts for. Two of them leave room for the caller's other requests.
const BULK_READ_WEIGHT: u32 = 48;
/// Further requests of the caller are refused.
const WAITING_PER_CALLER_MAX: usize = 8192;
/// Beyond this many, the callers without requests are forgotten.
const CALLERS_KEPT: usize = 4096;
const HEARTBEAT_LAYERS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Admission(Mutex<HashMap<String, Arc<Semaphore>>>);

impl Admission {
    /// Waits for the caller's turn. The permit is to be kept until the node has replied.
    pub(crate) async fn admit(
        &self,
        caller: &Caller,
        request: &ControlRequest,
    ) -> Result<Option<OwnedSemaphorePermit>, ControlError> {
        if is_sign_of_life(request) {
            return Ok(None);
        }
        let permits = self.permits_of(caller);
        if Arc::strong_count(&permits) > WAITING_PER_CALLER_MAX {
            return Err(ControlError::Unavailable(format!(
                "{caller} has {WAITING_PER_CALLER_MAX} requests waiting at the metadata service; send fewer at once"
            )));
        }
        let weight = if is_bulk_read(request) { BULK_READ_WEIGHT } else { 1 };
        Ok(permits.acquire_many_owned(weight).await.ok())
    }

    fn permits_of(&self, caller: &Caller) -> Arc<Semaphore> {
        let mut callers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if callers.len() > CALLERS_KEPT {
            callers.retain(|_, permits| Arc::strong_count(permits) > 1);
        }
        let new = || Arc::new(Semaphore::new(REQUESTS_PER_CALLER as usize));
        callers.entry(caller.to_string()).or_insert_with(new).clone()
    }
}

/// Whether the leader concludes from the absence of such requests that a daemon is down. They never wait for others.
pub(crate) fn is_sign_of_life(request: &ControlRequest) -> bool {
    use ControlRequest as R;
    matches!(request, R::OsdHeartbeat(_) | R::GatewayHeartbeat { .. } | R::DaemonReport(_) | R::OsdStarting { .. })
}

/// A heartbeat with many layers. A new leader gets one from every OSD, and to add them all up at once would keep it from
/// Raft for seconds.
pub(crate) fn is_bulk_report(request: &ControlRequest) -> bool {
    matches!(request, ControlRequest::OsdHeartbeat(heartbeat) if heartbeat.layers.len() > HEARTBEAT_LAYERS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::Level;
    use std::task::{Context, Waker};

    #[test]
    fn a_flood_delays_only_its_sender_and_none_of_its_heartbeats() {
        let (admission, flooder) = (Admission::default(), Caller::Plaintext([10, 0, 0, 1].into()));
        let at_once = |caller: &Caller, request: &ControlRequest| {
            let polled = std::pin::pin!(admission.admit(caller, request)).poll(&mut Context::from_waker(Waker::noop()));
            if let std::task::Poll::Ready(permit) = polled { Some(permit) } else { None }
        };
        let flood = |request| (0..1000).filter_map(|_| at_once(&flooder, &request)).collect::<Vec<_>>();
        let (lists, others) = (flood(ControlRequest::VolumeList), flood(ControlRequest::PoolList));
        assert_eq!((lists.len(), others.len()), (2, 32));
        let heartbeat =
            ControlRequest::GatewayHeartbeat { gateway: "g".into(), host: "h".into(), level: Level::NEWEST };
        assert!(at_once(&flooder, &heartbeat).is_some());
        assert!(at_once(&Caller::Plaintext([10, 0, 0, 2].into()), &ControlRequest::VolumeList).is_some());
        drop(lists);
        assert!(at_once(&flooder, &ControlRequest::VolumeList).is_some());
    }
}
