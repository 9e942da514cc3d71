//! The fixed newstyle handshake, from the client's side.

use super::{ClientError, Stream, violation};
use crate::protocol::spec::*;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;

/// A server may send any number of informational replies, but not without end.
const REPLIES_MAX: usize = 64;

/// What the server has said of the export.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms {
    pub size: u64,
    pub flags: u16,
    /// The id of the context `base:allocation`, if the server has it.
    pub allocation: Option<u32>,
}

pub(super) async fn negotiate(
    mut stream: Box<dyn Stream>,
    export: &str,
    tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
) -> Result<(Box<dyn Stream>, Terms), ClientError> {
    if stream.read_u64().await? != NBDMAGIC {
        return Err(violation("it is no NBD server"));
    }
    if stream.read_u64().await? != IHAVEOPT || stream.read_u16().await? & NBD_FLAG_FIXED_NEWSTYLE == 0 {
        return Err(violation("it lacks the fixed newstyle handshake"));
    }
    stream.write_u32(NBD_FLAG_C_FIXED_NEWSTYLE).await?;
    if let Some((config, name)) = tls {
        option(&mut stream, NBD_OPT_STARTTLS, &[]).await?;
        stream = Box::new(TlsConnector::from(config).connect(name, stream).await?);
    }
    let (name, mut allocation) = (string(export), None);
    if optional(option(&mut stream, NBD_OPT_STRUCTURED_REPLY, &[]).await)?.is_some() {
        let query = [&name[..], &1u32.to_be_bytes(), &string(BASE_ALLOCATION)].concat();
        let contexts = optional(option(&mut stream, NBD_OPT_SET_META_CONTEXT, &query).await)?;
        allocation = contexts.iter().flatten().find_map(|(kind, data)| {
            let (id, name) = data.split_first_chunk()?;
            (*kind == NBD_REP_META_CONTEXT && name == BASE_ALLOCATION.as_bytes()).then_some(u32::from_be_bytes(*id))
        });
    }
    // Asking for the block sizes promises to keep to them. Requests are aligned to 4 KiB, or end with the export.
    let request = [&name[..], &1u16.to_be_bytes(), &NBD_INFO_BLOCK_SIZE.to_be_bytes()].concat();
    let terms = option(&mut stream, NBD_OPT_GO, &request).await?.iter().find_map(|(kind, data)| {
        let data = data.strip_prefix(&NBD_INFO_EXPORT.to_be_bytes()).filter(|_| *kind == NBD_REP_INFO)?;
        let (size, flags) = data.split_first_chunk()?;
        Some(Terms { size: u64::from_be_bytes(*size), flags: u16::from_be_bytes(flags.try_into().ok()?), allocation })
    });
    Ok((stream, terms.ok_or_else(|| violation("it did not tell the export's size"))?))
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u32).to_be_bytes(), text.as_bytes()].concat()
}

fn optional<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    if let Err(ClientError::Refused(_)) = result { Ok(None) } else { result.map(Some) }
}

/// Returns the kinds and data of the replies before the final one.
async fn option(stream: &mut Box<dyn Stream>, option: u32, data: &[u8]) -> Result<Vec<(u32, Vec<u8>)>, ClientError> {
    let header = [&IHAVEOPT.to_be_bytes()[..], &option.to_be_bytes(), &(data.len() as u32).to_be_bytes()];
    stream.write_all(&[&header.concat(), data].concat()).await?;
    stream.flush().await?;
    let mut replies = Vec::new();
    while replies.len() < REPLIES_MAX {
        let (magic, of) = (stream.read_u64().await?, stream.read_u32().await?);
        let (kind, len) = (stream.read_u32().await?, stream.read_u32().await?);
        if magic != NBD_OPT_REPLY_MAGIC || of != option || len > OPTION_BYTES_MAX {
            return Err(violation("its reply to an option is malformed"));
        }
        let mut data = vec![0; len as usize];
        stream.read_exact(&mut data).await?;
        let why = match kind {
            NBD_REP_ACK => return Ok(replies),
            NBD_REP_ERR_TLS_REQD => "it requires TLS".to_owned(),
            NBD_REP_ERR_UNKNOWN => "it has no export of that name".to_owned(),
            error if error >> 31 == 1 => format!("{:.120?}", String::from_utf8_lossy(&data[..data.len().min(120)])),
            _ => {
                replies.push((kind, data));
                continue;
            }
        };
        return Err(ClientError::Refused(why));
    }
    Err(violation("it sends too many replies to an option"))
}
