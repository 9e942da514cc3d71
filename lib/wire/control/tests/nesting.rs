//! A deeply nested request must not overflow the stack. This tests the optimised library, whose frames the product has.

use ashlar_types::control::ControlRequest;
use ashlar_types::records::RecordsChange;
use ashlar_wire_control::{ProtoError, proto};

#[test]
fn a_tagged_request_is_refused_if_it_is_too_deep() {
    let wrap = |inner, _| {
        ControlRequest::RecordsChange(Box::new(RecordsChange { command: Some(inner), ..Default::default() }))
    };
    let encode = move || ashlar_types::tagged::encode(&(0..100).fold(ControlRequest::PoolList, wrap));
    // The encoder has no limit, and is compiled here without optimisation.
    let bytes = std::thread::Builder::new().stack_size(64 << 20).spawn(encode).unwrap().join().unwrap();
    let request = Some(proto::control_request::Request::Tagged(bytes));
    let received = ControlRequest::try_from(proto::ControlRequest { level: 5, request });
    assert!(matches!(received, Err(ProtoError::Tagged { .. })));
}
