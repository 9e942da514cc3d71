//! What the source of a live import sends: its side of the handshake, and replies to a read and a block status.
#![no_main]

use ashlar_driver_nbd::client::Client;
use libfuzzer_sys::fuzz_target;
use std::io::Cursor;

fuzz_target!(|data: &[u8]| {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("it needs no resources");
    runtime.block_on(async {
        let stream = tokio::io::join(Cursor::new(data.to_vec()), tokio::io::sink());
        let Ok(client) = Client::open(stream, "disk", None).await else { return };
        if client.size() < 8192 {
            return;
        }
        let (read, extents) = tokio::join!(client.read(100, 300), client.extents(100, 8000));
        assert!(read.ok().is_none_or(|data| data.len() == 300));
        if let Ok(extents) = extents {
            assert!(extents.iter().all(|extent| extent.len > 0));
            assert!((1..=8000).contains(&extents.iter().map(|extent| extent.len).sum::<u64>()));
        }
    });
});
