//! Creating a pool and changing its settings, each of which is a request of its own.

use ashlar_types::Name;
use ashlar_types::control::{ControlRequest, OverCommit, PlacementChange};
use ashlar_types::encryption::EncryptionRequest;
use ashlar_types::erasure::Code;
use ashlar_types::layout::PoolSpec;
use ashlar_types::view::PoolInfo;
use ashlar_wire_control::{ControlClientError, MetadataService};

/// `None` keeps a setting.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Changes {
    pub placement: PlacementChange,
    /// `Some(None)` removes the limit.
    pub over_commit: Option<Option<OverCommit>>,
    /// The seconds for which the bin keeps deleted volumes.
    pub retention: Option<u64>,
    pub encrypt: Option<bool>,
    /// The delay of the rule of locality, in seconds. `Some(None)` removes the rule.
    pub local: Option<Option<u64>>,
}

/// Creates a pool with all of these settings, or deletes it again: it must not be mistaken for one that encrypts or
/// that has a bin. Also with a `code`, the spec has a `min_size` only if the operator has given one.
pub async fn create(
    service: &dyn MetadataService,
    mut spec: PoolSpec,
    code: Option<Code>,
    retention: Option<u64>,
    encrypt: bool,
    local: Option<u64>,
) -> Result<PoolInfo, ControlClientError> {
    let encrypt = encrypt.then_some(true);
    let mut rest = Changes { retention, encrypt, local: local.map(Some), ..Changes::default() };
    // The request for an erasure-coded pool gives `k` to ask for the default, so `k` itself is set in a second step.
    if let Some(k) = code.map(Code::data) {
        rest.placement.min_size = spec.min_size.filter(|min_size| *min_size == k);
        spec.min_size.get_or_insert(k);
    }
    let pool: PoolInfo = service.call(ControlRequest::PoolCreate { spec: Box::new(spec), code }).await?;
    if let Err(error) = change(service, &pool.name, &rest).await {
        // The first error is the one that explains the failure.
        let _ = service.request(ControlRequest::PoolDelete { name: pool.name }).await;
        return Err(error);
    }
    Ok(PoolInfo { min_size: rest.placement.min_size.unwrap_or(pool.min_size), ..pool })
}

/// Stops at the first refusal. The changes before it stay in force, and all can be repeated.
pub async fn change(service: &dyn MetadataService, pool: &Name, changes: &Changes) -> Result<(), ControlClientError> {
    let mut requests = changes.placement.requests(pool);
    requests.extend(changes.over_commit.map(|over_commit| ControlRequest::PoolSet { name: pool.clone(), over_commit }));
    requests
        .extend(changes.retention.map(|retention| ControlRequest::PoolKeepDeleted { name: pool.clone(), retention }));
    requests.extend(
        changes.encrypt.map(|on| ControlRequest::from(EncryptionRequest::PoolEncrypt { pool: pool.clone(), on })),
    );
    requests.extend(changes.local.map(|delay| ControlRequest::PoolSetLocal { name: pool.clone(), delay }));
    for request in requests {
        service.request(request).await?;
    }
    Ok(())
}
