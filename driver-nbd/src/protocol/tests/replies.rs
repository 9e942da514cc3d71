//! Replies of the transmission phase, byte by byte.

use super::*;
use ashlar_types::{BlockError, Extent, LayerExtent, LayerPlace};

#[test]
fn replies_match_their_golden_bytes() {
    let read = Request { cookie: 0x0102_0304_0506_0708, command: READ, offset: 0x1000, len: 0x200 };
    let both = Request { command: status(false, 2, true), len: 0x3000, ..read };
    let one = Request { command: status(true, 1, false), ..both };
    let first = Request { command: status(false, 1, false), ..both };
    let layer = |depth: u32| Some(LayerPlace { id: LayerId(9 - u64::from(depth)), depth });
    let layers = [
        LayerExtent { len: 0x1000, layer: layer(0), has_data: false },
        LayerExtent { len: 0x1000, layer: None, has_data: false },
        LayerExtent { len: 0x9000, layer: layer(2), has_data: true },
    ];
    let flush = Request { command: Command::Flush, ..read };
    let extents = [
        Extent { len: 0x1000, allocated: true, zero: false },
        Extent { len: 0x1000, allocated: false, zero: true },
        Extent { len: 0x9000, allocated: true, zero: true },
    ];
    let contexts = [Context::Allocation, Context::Depth];
    let [simple, structured, extended] =
        [Headers::Simple, Headers::Structured, Headers::Extended].map(|headers| style(headers, &contexts));
    let changes = style(Headers::Structured, &[Context::ChangedSince(LayerId(7))]);
    let failure = Failure::new(NBD_EPERM, "no");
    let say = |speak: &dyn Fn(&mut BytesMut)| {
        let mut out = BytesMut::new();
        speak(&mut out);
        out
    };
    let cases = [
        (say(&|out| simple.done(&flush, out)), "67446698 00000000 0102030405060708"),
        (say(&|out| simple.data_header(&read, 0x1000, 0x200, out)), "67446698 00000000 0102030405060708"),
        (say(&|out| simple.failure(&read, &failure, out)), "67446698 00000001 0102030405060708"),
        (say(&|out| structured.done(&flush, out)), "67446698 00000000 0102030405060708"),
        (say(&|out| structured.done(&read, out)), "668e33ef 0001 0000 0102030405060708 00000000"),
        (
            say(&|out| structured.data_header(&read, 0x1000, 0x200, out)),
            "668e33ef 0001 0001 0102030405060708 00000208 0000000000001000",
        ),
        (
            say(&|out| structured.failure(&read, &failure, out)),
            "668e33ef 0001 8001 0102030405060708 00000008 00000001 0002 6e6f",
        ),
        (
            say(&|out| structured.block_status(&first, &extents, out)),
            "668e33ef 0001 0005 0102030405060708 0000001c 00000001 \
             00001000 00000000 00001000 00000003 00001000 00000002",
        ),
        (
            say(&|out| structured.block_status(&one, &extents, out)),
            "668e33ef 0001 0005 0102030405060708 0000000c 00000001 00001000 00000000",
        ),
        (
            say(&|out| changes.layers_status(&first, &layers, out)),
            "668e33ef 0001 0005 0102030405060708 00000014 00000001 00001000 00000001 00002000 00000000",
        ),
        (
            say(&|out| structured.hole(&read, 0x1000, 0x100, out)),
            "668e33ef 0000 0002 0102030405060708 0000000c 0000000000001000 00000100",
        ),
        (
            say(&|out| extended.done(&flush, out)),
            "6e8a278c 0001 0000 0102030405060708 0000000000001000 0000000000000000",
        ),
        (
            say(&|out| extended.data_header(&read, 0x1100, 0x100, out)),
            "6e8a278c 0001 0001 0102030405060708 0000000000001000 0000000000000108 0000000000001100",
        ),
        (
            say(&|out| extended.failure(&read, &failure, out)),
            "6e8a278c 0001 8001 0102030405060708 0000000000001000 0000000000000008 00000001 0002 6e6f",
        ),
        (
            say(&|out| {
                extended.block_status(&Request { len: 1 << 41, ..first }, &[Extent { len: 1 << 40, ..extents[1] }], out)
            }),
            "6e8a278c 0001 0006 0102030405060708 0000000000001000 0000000000000018 00000001 00000001 \
             0000010000000000 0000000000000003",
        ),
        (
            say(&|out| structured.layers_status(&both, &layers, out)),
            "668e33ef 0000 0005 0102030405060708 00000014 00000001 00002000 00000003 00001000 00000000 \
             668e33ef 0001 0005 0102030405060708 0000001c 00000002 \
             00001000 00000001 00001000 00000000 00001000 00000003",
        ),
    ];
    for (bytes, expected) in cases {
        assert_eq!(bytes, hex(expected));
    }
}

#[test]
fn the_status_of_a_fragmented_range_is_truncated() {
    let shreds: Vec<Extent> =
        (0..DESCRIPTORS_MAX + 9).map(|number| Extent { len: 512, allocated: number % 2 == 0, zero: false }).collect();
    let status = Request { cookie: 1, command: status(false, 1, false), offset: 0, len: u32::MAX.into() };
    let mut out = BytesMut::new();
    style(Headers::Structured, &[Context::Allocation]).block_status(&status, &shreds, &mut out);
    assert_eq!(out.len(), 20 + 4 + 8 * DESCRIPTORS_MAX);
    out.clear();
    let longer_than_a_descriptor = [Extent { len: 1 << 40, allocated: false, zero: true }];
    style(Headers::Structured, &[Context::Allocation]).block_status(&status, &longer_than_a_descriptor, &mut out);
    assert_eq!(out[24..28], u32::MAX.to_be_bytes());
}

#[test]
fn device_errors_map_to_nbd_errors() {
    let medium = BlockError::Medium { detail: "x".repeat(5000) };
    let cases = [
        (BlockError::NoSpace, Command::Write, NBD_ENOSPC),
        (BlockError::ReadOnly, Command::Write, NBD_EPERM),
        (BlockError::OutcomeUnknown, Command::Write, NBD_EIO),
        (BlockError::OutOfRange, Command::Write, NBD_ENOSPC),
        (BlockError::OutOfRange, READ, NBD_EINVAL),
        (BlockError::Fenced, Command::Write, NBD_EIO),
        (medium.clone(), READ, NBD_EIO),
        (BlockError::ShuttingDown, READ, NBD_ESHUTDOWN),
    ];
    for (error, command, expected) in cases {
        assert_eq!(Failure::from_device(&error, command).error, expected, "{error:?}");
    }
    let mut out = BytesMut::new();
    let read = Request { cookie: 1, command: READ, offset: 0, len: 1 };
    style(Headers::Structured, &[]).failure(&read, &Failure::from_device(&medium, READ), &mut out);
    assert!(out.len() < 600, "a long text is cut");
}
