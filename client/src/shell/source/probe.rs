//! Connects to a source, and tells whether it still has the contents with which an import began.

use ashlar_driver_nbd::client::{Client, ClientError};
use ashlar_trust::{Credentials, Role, server_name};
use ashlar_types::BLOCK_BYTES;
use ashlar_types::source::{Contents, Source};
use openssl::sha::Sha256;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A server in front of an object store may need this long for one read.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Partition tables and the first file system's superblock, which a guest changes when it boots.
const HEAD_BYTES: u64 = 4 << 20;
const TAIL_BYTES: u64 = 1 << 20;
/// Blocks in between. Each is the first of a MiB, where partitions and their superblocks begin.
const SAMPLES: u64 = 256;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError {
    #[error(transparent)]
    Nbd(#[from] ClientError),
    #[error("the server does not answer")]
    Timeout,
    #[error("the server takes only one client at a time; give qemu-nbd the options --persistent --shared=0")]
    OneClient,
    #[error("the export is writable, so it could change during the import; serve it with --read-only")]
    Writable,
    #[error("its size or contents have changed since the import began")]
    Changed,
    #[error("the server wants a certificate of the cluster, and this process has no `credentials`")]
    NoCredentials,
}

async fn connect(address: &str, export: &str, tls: Option<&Credentials>) -> Result<Arc<Client>, SourceError> {
    let open = async {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Client::open(stream, export, tls.map(|own| (own.client_config(Role::Admin), server_name()))).await
    };
    let client = timeout(CONNECT_TIMEOUT, open).await.map_err(|_| SourceError::Timeout)??;
    if client.is_read_only() { Ok(Arc::new(client)) } else { Err(SourceError::Writable) }
}

/// Examines an NBD export, and describes it for a live import.
pub async fn probe_source(address: &str, export: &str) -> Result<Source, SourceError> {
    let client = connect(address, export, None).await?;
    // The volume's gateway and the job's worker each need a connection.
    if let Err(SourceError::Timeout) = connect(address, export, None).await {
        return Err(SourceError::OneClient);
    }
    let contents = Contents::Sampled(sample(&client).await?);
    Ok(Source {
        address: address.to_owned(),
        export: export.to_owned(),
        size: client.size(),
        contents,
        uses_tls: false,
    })
}

pub(super) async fn open(source: &Source, credentials: Option<&Credentials>) -> Result<Arc<Client>, SourceError> {
    let tls = source.uses_tls.then(|| credentials.ok_or(SourceError::NoCredentials)).transpose()?;
    let client = connect(&source.address, &source.export, tls).await?;
    check(&client, source).await.map(|()| client)
}

pub(super) async fn check(client: &Arc<Client>, source: &Source) -> Result<(), SourceError> {
    let is_same = client.size() == source.size
        && match &source.contents {
            Contents::Sampled(known) => sample(client).await? == *known,
            Contents::Backup(_) => true,
        };
    if is_same { Ok(()) } else { Err(SourceError::Changed) }
}

/// The choice of the blocks is a stored format: running imports compare the result with their record.
async fn sample(client: &Arc<Client>) -> Result<String, SourceError> {
    let size = client.size();
    let spread = (0..SAMPLES).map(|number| (size / SAMPLES * number) >> 20 << 20).map(|at| (at, BLOCK_BYTES.into()));
    let head = (0..HEAD_BYTES).step_by(1 << 20).map(|at| (at, 1 << 20));
    let mut ranges = Vec::from_iter(head.chain([(size.saturating_sub(TAIL_BYTES), TAIL_BYTES)]).chain(spread));
    ranges.retain(|(at, _)| *at < size);
    ranges.dedup();
    let mut reads = JoinSet::new();
    for (number, (at, len)) in ranges.into_iter().enumerate() {
        let client = client.clone();
        reads.spawn(async move { (number, client.read(at, len.min(size - at) as u32).await) });
    }
    let mut blocks = Vec::new();
    while let Some(read) = timeout(REQUEST_TIMEOUT, reads.join_next()).await.map_err(|_| SourceError::Timeout)? {
        let (number, data) = read.map_err(|error| ClientError::from(io::Error::other(error)))?;
        blocks.push((number, data?));
    }
    blocks.sort_unstable_by_key(|(number, _)| *number);
    let mut hash = Sha256::new();
    blocks.iter().for_each(|(_, data)| hash.update(data));
    Ok(data_encoding::HEXLOWER.encode(&hash.finish()))
}
