//! The .proto files change only on purpose.

/// A change of golden/control-v1.hex is a change of the protocol. docs/internals/protocol.md says how to renew it.
#[test]
fn the_descriptor_is_the_golden_one() {
    let descriptor = include_bytes!(concat!(env!("OUT_DIR"), "/descriptor.bin"));
    let hex: String = descriptor.iter().map(|b| format!("{b:02x}")).collect();
    let lines: Vec<&str> = hex.as_bytes().chunks(120).map(|c| std::str::from_utf8(c).expect("hex")).collect();
    let golden = include_str!("../../golden/control-v1.hex");
    assert!(golden.lines().eq(lines.iter().copied()), "the descriptor is not the golden one:\n{}", lines.join("\n"));
}

#[test]
fn no_protobuf_message_is_added_to_those_of_the_releases() {
    let files = [
        include_str!("../../proto/control.proto"),
        include_str!("../../proto/streams.proto"),
        include_str!("../release_0_4/requests.proto"),
    ];
    let messages = files.into_iter().flat_map(str::lines).filter(|line| line.starts_with("message ")).count();
    assert_eq!(messages, 214, "use the tagged encoding for anything new: docs/internals/control-plane.md");
}
