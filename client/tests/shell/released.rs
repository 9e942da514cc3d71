//! Literals as programs for version 0.2.0 write them. They name every field, so that a new field fails to compile.

use ashlar_client::core::{ClientLimits, Limiter, VolumeClient};
use ashlar_types::control::AttachGrant;
use ashlar_types::export::{ExportPolicy, Terms};
use ashlar_types::qos::Limits;
use ashlar_types::{AttachmentId, Generation, LayerId, PoolId, Revision, SessionId, StackRevision, Tick, VolumeId};

#[test]
fn terms_and_grants_keep_their_released_fields() {
    let terms = Terms {
        revision: Revision(1),
        policy: ExportPolicy::default(),
        volume_limits: Limits::default(),
        other_attachments: 0,
    };
    Limiter::default().set(Tick(1), &terms, 4096);
    let grant = AttachGrant {
        volume: VolumeId(1),
        first_id: VolumeId(1),
        name: super::name(),
        attachment: AttachmentId(1),
        generation: Generation(1),
        session: SessionId(1),
        pool: PoolId(1),
        placement_key: 1,
        stack_revision: StackRevision(1),
        layers: vec![LayerId(1)],
        size: 4096,
        read_only: false,
        shared: false,
        base: None,
        capability: None,
        terms: Box::new(terms),
    };
    assert_eq!(VolumeClient::new(grant, ClientLimits::default()).size(), 4096);
}
