//! The client against a scripted server. `cli/tests/process/live_imports.rs` has it against QEMU and our own server.

use ashlar_driver_nbd::client::{Client, ClientError};
use ashlar_driver_nbd::protocol::spec::*;
use ashlar_types::Extent;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

const SIZE: u64 = 3 * 4096 + 512;
const CONTEXT: u32 = 9;

fn option_reply(option: u32, kind: u32, data: &[u8]) -> Vec<u8> {
    let words = [option, kind, data.len() as u32].map(u32::to_be_bytes).concat();
    [&NBD_OPT_REPLY_MAGIC.to_be_bytes(), &words[..], data].concat()
}

/// A chunk of the reply to the first request.
fn chunk(is_last: bool, kind: u16, payload: &[u8]) -> Vec<u8> {
    let head = [NBD_STRUCTURED_REPLY_MAGIC, u32::from(is_last) << 16 | u32::from(kind), 0, 0, payload.len() as u32];
    [&head.map(u32::to_be_bytes).concat(), payload].concat()
}

fn data(is_last: bool, offset: u64, len: usize) -> Vec<u8> {
    chunk(is_last, NBD_REPLY_TYPE_OFFSET_DATA, &[&offset.to_be_bytes()[..], &vec![7; len]].concat())
}

async fn open() -> (Client, DuplexStream) {
    let (ours, mut server) = tokio::io::duplex(1 << 20);
    let context = [&CONTEXT.to_be_bytes(), BASE_ALLOCATION.as_bytes()].concat();
    let export = [&[0, 0], &SIZE.to_be_bytes()[..], &NBD_FLAG_READ_ONLY.to_be_bytes()].concat();
    let script = [
        [NBDMAGIC, IHAVEOPT].map(u64::to_be_bytes).concat(),
        NBD_FLAG_FIXED_NEWSTYLE.to_be_bytes().to_vec(),
        option_reply(NBD_OPT_STRUCTURED_REPLY, NBD_REP_ACK, &[]),
        option_reply(NBD_OPT_SET_META_CONTEXT, NBD_REP_META_CONTEXT, &context),
        option_reply(NBD_OPT_SET_META_CONTEXT, NBD_REP_ACK, &[]),
        option_reply(NBD_OPT_GO, NBD_REP_INFO, &export),
        option_reply(NBD_OPT_GO, NBD_REP_ACK, &[]),
    ];
    server.write_all(&script.concat()).await.unwrap();
    let client = Client::open(ours, "", None).await.unwrap();
    assert!(server.read(&mut [0; 1024]).await.unwrap() > 0 && client.is_read_only() && client.size() == SIZE);
    (client, server)
}

/// Answers one request, and closes the connection. Returns the request's offset and length.
async fn answer(mut server: DuplexStream, reply: &[Vec<u8>]) -> (u64, u32) {
    server.read_exact(&mut [0; 16]).await.unwrap();
    let range = (server.read_u64().await.unwrap(), server.read_u32().await.unwrap());
    server.write_all(&reply.concat()).await.unwrap();
    range
}

#[tokio::test]
async fn a_read_is_aligned_and_put_together_from_chunks_in_any_order() {
    let (client, server) = open().await;
    let hole = chunk(true, NBD_REPLY_TYPE_OFFSET_HOLE, &[&8192u64.to_be_bytes()[..], &4096u32.to_be_bytes()].concat());
    let reply = [data(false, 12288, 512), hole];
    let (read, range) = tokio::join!(client.read(12286, 4), answer(server, &reply));
    assert_eq!((&read.unwrap()[..], range), (&[0, 0, 7, 7][..], (8192, 4608)));
}

#[tokio::test]
async fn a_reply_that_does_not_cover_a_read_exactly_gives_no_data() {
    let failure = chunk(true, NBD_REPLY_TYPE_ERROR, &[&NBD_EIO.to_be_bytes()[..], &[0, 0]].concat());
    for reply in [
        vec![data(true, 0, 2048)],
        vec![data(false, 0, 2048), data(true, 0, 2048)],
        vec![data(true, 0, 4097)],
        vec![data(true, u64::MAX, 4096)],
        vec![chunk(true, NBD_REPLY_TYPE_NONE, &[])],
        vec![data(true, 0, 4096)[..100].to_vec()],
        vec![data(false, 0, 4096), failure.clone()],
    ] {
        let (client, server) = open().await;
        let error = tokio::join!(client.read(0, 4096), answer(server, &reply)).0.unwrap_err();
        assert_eq!(matches!(error, ClientError::Failed(_)), reply.contains(&failure), "{error}");
    }
}

#[tokio::test]
async fn only_what_the_server_calls_zeroes_is_skipped() {
    let (client, server) = open().await;
    let status = [CONTEXT, 4096, NBD_STATE_HOLE, 4096, 0, u32::MAX, NBD_STATE_HOLE | NBD_STATE_ZERO];
    let reply = [chunk(true, NBD_REPLY_TYPE_BLOCK_STATUS, &status.map(u32::to_be_bytes).concat())];
    let extents = tokio::join!(client.extents(512, 9000), answer(server, &reply)).0.unwrap();
    let extent = |len, zero: bool| Extent { len, allocated: !zero, zero };
    assert_eq!(extents, [extent(7680, false), extent(1320, true)]);
}
