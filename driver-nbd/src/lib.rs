//! NBD: a front end over [`ashlar_types::BlockDevice`]. `protocol` turns bytes into requests and answers into bytes and does
//! no I/O; `server` is the thin tokio shell around it; `client` reads the exports of other servers. None knows the cluster.
//!
//! The clauses named in comments are those of the NBD specification, `doc/proto.md` of NetworkBlockDevice/nbd, with its
//! extension for extended headers.

pub mod client;
pub mod protocol;
pub mod server;

pub use protocol::Session;
pub use server::{
    AdoptError, Export, ExportEntry, ExportFuture, Exports, Handover, Holder, Later, Limits, Listen, OpenError, Origin,
    Parked, Peer, Server, Source, TlsError, TlsServer,
};
