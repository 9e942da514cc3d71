//! The handshake: fixed newstyle negotiation, from the greeting to the choice of an export.
//!
//! H1: one option at a time; nothing of the next is looked at before the last one is answered.
//! H2: which metadata contexts are selected depends on the last `NBD_OPT_SET_META_CONTEXT` alone, failed ones included.
//! H3: nothing that was said before TLS has any effect inside it (CVE-2021-3716).
//! "Fixed newstyle negotiation", "Option types", "Option reply types".

use super::context::{Context, Queries, Snapshot};
use super::option::{self, OptionError, Wanted};
use super::option_reply::{answer, describe, refuse, transmission_flags};
use super::reply::{Headers, ReplyStyle, clip};
use super::session::Event;
use super::spec::*;
use ashlar_types::{DeviceInfo, SectorSize};
use bytes::{Buf, BufMut, BytesMut};

/// The client broke a rule in a way that leaves only closing the connection ("Termination of the session").
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("client flags {0:#x} hold unknown bits")]
    ClientFlags(u32),
    #[error("invalid option magic {0:#x}")]
    OptionMagic(u64),
    #[error("NBD_OPT_EXPORT_NAME with {0} bytes")]
    ExportNameTooLong(u32),
    #[error("NBD_OPT_EXPORT_NAME: {0}")]
    ExportName(OptionError),
    /// The option has no way to say no.
    #[error("NBD_OPT_EXPORT_NAME: {0}")]
    ExportRefused(OpenError),
    #[error("NBD_OPT_EXPORT_NAME after NBD_OPT_EXTENDED_HEADERS")]
    ExportNameExtended,
    #[error("the client does not use TLS, which is required")]
    WithoutTls,
    #[error("the client sent plain text after NBD_OPT_STARTTLS")]
    PlainTextAfterStartTls,
    #[error("invalid request magic {0:#x}")]
    RequestMagic(u32),
    #[error("a payload of {0} bytes is too large")]
    PayloadTooLong(u64),
}

/// Why an export can't be had; the text reaches the client's user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// There is no such export.
    #[error("{0}")]
    Unknown(String),
    /// It exists, and may not be used this way now: attached elsewhere, for example.
    #[error("{0}")]
    Busy(String),
    /// It exists, and is not for this client.
    #[error("{0}")]
    Forbidden(String),
    /// Whether it exists can't be found out now.
    #[error("{0}")]
    Unavailable(String),
    #[error("the server is shutting down")]
    ShuttingDown,
}

impl OpenError {
    fn reply_type(&self) -> u32 {
        match self {
            OpenError::Unknown(_) => NBD_REP_ERR_UNKNOWN,
            // `NBD_REP_ERR_UNKNOWN` is "not available" by the letter, but libnbd makes ENOENT of it, and `volume attach` gives up at it.
            // QEMU connects again after either.
            OpenError::Busy(_) | OpenError::Forbidden(_) | OpenError::Unavailable(_) => NBD_REP_ERR_POLICY,
            OpenError::ShuttingDown => NBD_REP_ERR_SHUTDOWN,
        }
    }
}

/// What a client is told of an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The canonical one, which need not be the one that was asked for.
    pub name: String,
    pub device: DeviceInfo,
    pub is_resizable: bool,
    /// Announces a size that no device exceeds. Requests are still checked against the real one.
    pub is_unbounded: bool,
    /// Looked at only where [`Event::Open`] asked for them.
    pub snapshots: Vec<Snapshot>,
}

impl Offer {
    pub(super) fn announced_size(&self) -> u64 {
        if self.is_unbounded { self.device.size.max(1 << 54) } else { self.device.size }
    }

    /// The minimum block size. NBD has no other way to announce a sector size.
    pub(super) fn block_size_min(&self) -> u32 {
        match self.device.sector_size {
            SectorSize::Bytes512 => BLOCK_SIZE_MIN,
            SectorSize::Bytes4096 => self.device.sector_size.bytes(),
        }
    }
}

/// Of the specification's modes we have "NOTLS" and "FORCEDTLS": with the third, whoever is on the path chooses plain text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tls {
    Absent,
    Required,
    Started,
}

/// An error reply's type and text.
struct Refusal(u32, String);

impl From<OptionError> for Refusal {
    fn from(error: OptionError) -> Refusal {
        Refusal(NBD_REP_ERR_INVALID, error.to_string())
    }
}

const TOO_LONG: &str = "the option's data is too long";

#[derive(Debug)]
enum Stage {
    ClientFlags,
    Option,
    /// Data too long to look at: `left` bytes of it are still to come, then `option` is refused.
    Skip {
        option: u32,
        left: u32,
    },
    /// The shell was asked for the list of exports.
    Listing,
    /// The shell was asked for the export.
    Opening {
        name: String,
        purpose: Purpose,
    },
}

#[derive(Debug)]
enum Purpose {
    ExportName,
    Info { option: u32, wanted: Wanted },
    MetaContext { option: u32, queries: Queries },
}

impl Purpose {
    /// Whether the transmission phase follows, if the export is there.
    fn is_final(&self) -> bool {
        matches!(self, Purpose::ExportName | Purpose::Info { option: NBD_OPT_GO, .. })
    }
}

#[derive(Debug)]
pub(super) struct Handshake {
    stage: Stage,
    send_zeroes: bool,
    tls: Tls,
    agreed: Agreed,
}

/// All that options have changed.
#[derive(Debug, Default)]
struct Agreed {
    headers: Headers,
    /// The contexts that were selected last, and for which export.
    selected: Option<(String, Vec<Context>)>,
}

impl Handshake {
    /// Starts with the server's greeting.
    pub fn new(tls: Tls, out: &mut BytesMut) -> Handshake {
        out.put_u64(NBDMAGIC);
        out.put_u64(IHAVEOPT);
        out.put_u16(NBD_FLAG_FIXED_NEWSTYLE | NBD_FLAG_NO_ZEROES);
        Handshake { stage: Stage::ClientFlags, send_zeroes: true, tls, agreed: Agreed::default() }
    }

    pub fn on_bytes(
        &mut self,
        shutting_down: bool,
        input: &mut BytesMut,
        out: &mut BytesMut,
    ) -> Result<Event, Violation> {
        match self.stage {
            Stage::ClientFlags => self.on_client_flags(input),
            Stage::Option => self.on_option(shutting_down, input, out),
            Stage::Skip { option, left } => Ok(self.on_skipped(option, left, shutting_down, input, out)),
            Stage::Listing | Stage::Opening { .. } => {
                unreachable!("H1: the shell answers on_exports or on_opened before it brings more bytes")
            }
        }
    }

    fn on_client_flags(&mut self, input: &mut BytesMut) -> Result<Event, Violation> {
        if input.len() < 4 {
            return Ok(Event::Incomplete);
        }
        let flags = input.get_u32();
        // "the server MUST drop the TCP connection if the client sets an unknown flag". Without C_FIXED_NEWSTYLE we still
        // answer options as fixed newstyle does: "Servers MAY choose to honour fixed newstyle".
        if flags & !(NBD_FLAG_C_FIXED_NEWSTYLE | NBD_FLAG_C_NO_ZEROES) != 0 {
            return Err(Violation::ClientFlags(flags));
        }
        // "TLS requires fixed newstyle negotiation".
        if self.tls == Tls::Required && flags & NBD_FLAG_C_FIXED_NEWSTYLE == 0 {
            return Err(Violation::WithoutTls);
        }
        self.send_zeroes = flags & NBD_FLAG_C_NO_ZEROES == 0;
        self.stage = Stage::Option;
        Ok(Event::Answered)
    }

    fn on_option(&mut self, shutting_down: bool, input: &mut BytesMut, out: &mut BytesMut) -> Result<Event, Violation> {
        // A wrong magic is seen as early as possible: garbage need not be long to be refused.
        let seen = input.len().min(8);
        if input[..seen] != IHAVEOPT.to_be_bytes()[..seen] {
            let mut start = [0; 8];
            start[..seen].copy_from_slice(&input[..seen]);
            return Err(Violation::OptionMagic(u64::from_be_bytes(start)));
        }
        if input.len() < OPTION_HEADER_BYTES {
            return Ok(Event::Incomplete);
        }
        let mut header = &input[8..OPTION_HEADER_BYTES];
        let (option, len) = (header.get_u32(), header.get_u32());
        match option {
            NBD_OPT_EXPORT_NAME => self.check_export_name(len, shutting_down)?,
            NBD_OPT_ABORT => {
                // "a server SHOULD ignore any data sent by the client"; it closes anyway, so unread.
                answer(option, NBD_REP_ACK, &[], out);
                return Ok(Event::Disconnect);
            }
            // "if a server believes a client's behaviour constitutes a denial of service, it MAY initiate a hard disconnect".
            _ if len > SKIPPED_OPTION_BYTES_MAX => {
                refuse(option, NBD_REP_ERR_TOO_BIG, TOO_LONG, out);
                return Ok(Event::Disconnect);
            }
            _ if len > OPTION_BYTES_MAX => {
                input.advance(OPTION_HEADER_BYTES);
                return Ok(self.on_skipped(option, len, shutting_down, input, out));
            }
            _ => {}
        }
        let whole = OPTION_HEADER_BYTES + len as usize;
        if input.len() < whole {
            return Ok(Event::Incomplete);
        }
        let data = &input.split_to(whole)[OPTION_HEADER_BYTES..];
        if option == NBD_OPT_EXPORT_NAME {
            let name = option::export_name(data).map_err(Violation::ExportName)?;
            return Ok(self.open(name, Purpose::ExportName));
        }
        Ok(self.on_whole_option(option, Some(data), shutting_down, out))
    }

    /// `NBD_OPT_EXPORT_NAME` has no way to say no but the end of the connection.
    fn check_export_name(&self, len: u32, shutting_down: bool) -> Result<(), Violation> {
        match (self.tls, self.agreed.headers) {
            (Tls::Required, _) => Err(Violation::WithoutTls),
            (_, Headers::Extended) => Err(Violation::ExportNameExtended),
            _ if len as usize > STRING_BYTES_MAX => Err(Violation::ExportNameTooLong(len)),
            _ if shutting_down => Err(Violation::ExportRefused(OpenError::ShuttingDown)),
            _ => Ok(()),
        }
    }

    fn on_skipped(
        &mut self,
        option: u32,
        left: u32,
        shutting_down: bool,
        input: &mut BytesMut,
        out: &mut BytesMut,
    ) -> Event {
        let here = left.min(u32::try_from(input.len()).unwrap_or(u32::MAX));
        input.advance(here as usize);
        let left = left - here;
        if left > 0 {
            self.stage = Stage::Skip { option, left };
            return Event::Incomplete;
        }
        self.stage = Stage::Option;
        self.on_whole_option(option, None, shutting_down, out)
    }

    /// `data`: `None` where it was too long to be kept.
    fn on_whole_option(&mut self, option: u32, data: Option<&[u8]>, shutting_down: bool, out: &mut BytesMut) -> Event {
        if option == NBD_OPT_SET_META_CONTEXT {
            self.agreed.selected = None; // H2
        }
        let accepted = if shutting_down {
            Err(Refusal(NBD_REP_ERR_SHUTDOWN, OpenError::ShuttingDown.to_string()))
        } else {
            self.accept(option, data)
        };
        match accepted {
            Ok(event @ (Event::Answered | Event::StartTls)) => {
                answer(option, NBD_REP_ACK, &[], out);
                event
            }
            Ok(event) => event,
            Err(Refusal(reply_type, message)) => {
                refuse(option, reply_type, &message, out);
                Event::Answered
            }
        }
    }

    fn accept(&mut self, option: u32, data: Option<&[u8]>) -> Result<Event, Refusal> {
        let no = |reply_type, message: &str| Err(Refusal(reply_type, message.to_owned()));
        let kept = || data.ok_or_else(|| Refusal(NBD_REP_ERR_TOO_BIG, TOO_LONG.to_owned()));
        match option {
            // "FORCEDTLS mode": "any other option, including `NBD_OPT_INFO` and unsupported options".
            _ if self.tls == Tls::Required && option != NBD_OPT_STARTTLS => {
                no(NBD_REP_ERR_TLS_REQD, "this server requires TLS: use nbds://")
            }
            NBD_OPT_LIST | NBD_OPT_STRUCTURED_REPLY | NBD_OPT_EXTENDED_HEADERS | NBD_OPT_STARTTLS
                if !data.is_some_and(<[u8]>::is_empty) =>
            {
                no(NBD_REP_ERR_INVALID, "the option takes no data")
            }
            NBD_OPT_STARTTLS => match self.tls {
                Tls::Absent => no(NBD_REP_ERR_POLICY, "TLS is not configured for this address"),
                Tls::Started => no(NBD_REP_ERR_INVALID, "TLS is already in use"),
                Tls::Required => {
                    (self.tls, self.agreed) = (Tls::Started, Agreed::default()); // H3
                    Ok(Event::StartTls)
                }
            },
            NBD_OPT_LIST => {
                self.stage = Stage::Listing;
                Ok(Event::List)
            }
            NBD_OPT_STRUCTURED_REPLY if self.agreed.headers == Headers::Extended => {
                no(NBD_REP_ERR_EXT_HEADER_REQD, "extended headers were already negotiated")
            }
            NBD_OPT_STRUCTURED_REPLY => {
                self.agreed.headers = Headers::Structured;
                Ok(Event::Answered)
            }
            NBD_OPT_EXTENDED_HEADERS => {
                self.agreed.headers = Headers::Extended;
                Ok(Event::Answered)
            }
            NBD_OPT_INFO | NBD_OPT_GO => {
                let (name, wanted) = option::info(kept()?)?;
                Ok(self.open(name, Purpose::Info { option, wanted }))
            }
            NBD_OPT_SET_META_CONTEXT if self.agreed.headers == Headers::Simple => {
                no(NBD_REP_ERR_INVALID, "structured replies or extended headers must be negotiated first")
            }
            NBD_OPT_LIST_META_CONTEXT | NBD_OPT_SET_META_CONTEXT => {
                let (name, queries) = option::meta_context(option, kept()?)?;
                Ok(self.open(name, Purpose::MetaContext { option, queries }))
            }
            _ => no(NBD_REP_ERR_UNSUP, "the option is not supported"),
        }
    }

    fn open(&mut self, name: String, purpose: Purpose) -> Event {
        let with_snapshots = matches!(&purpose, Purpose::MetaContext { queries, .. } if queries.may_mean_snapshots());
        self.stage = Stage::Opening { name: name.clone(), purpose };
        Event::Open { name, with_snapshots }
    }

    pub fn is_choosing(&self) -> bool {
        matches!(&self.stage, Stage::Opening { purpose, .. } if purpose.is_final())
    }

    /// Whether the client that is opening an export has asked for its block sizes, and so has promised to obey them.
    pub fn obeys_block_size(&self) -> bool {
        matches!(&self.stage, Stage::Opening { purpose: Purpose::Info { wanted, .. }, .. } if wanted.block_size)
    }

    /// The answer to [`Event::List`]: names and descriptions.
    pub fn on_exports<'a>(
        &mut self,
        exports: Result<impl Iterator<Item = (&'a str, &'a str)>, OpenError>,
        out: &mut BytesMut,
    ) {
        assert!(matches!(self.stage, Stage::Listing), "H1");
        self.stage = Stage::Option;
        let exports = match exports {
            Ok(exports) => exports,
            Err(error) => return refuse(NBD_OPT_LIST, error.reply_type(), &error.to_string(), out),
        };
        for (name, description) in exports {
            let (name, description) = (clip(name, STRING_BYTES_MAX), clip(description, STRING_BYTES_MAX));
            let length = (name.len() as u32).to_be_bytes();
            answer(NBD_OPT_LIST, NBD_REP_SERVER, &[&length, name.as_bytes(), description.as_bytes()], out);
        }
        answer(NBD_OPT_LIST, NBD_REP_ACK, &[], out);
    }

    /// The answer to [`Event::Open`]. `Some` enters the transmission phase.
    pub fn on_opened(
        &mut self,
        opened: Result<&Offer, OpenError>,
        out: &mut BytesMut,
    ) -> Result<Option<ReplyStyle>, Violation> {
        let Stage::Opening { name, purpose } = std::mem::replace(&mut self.stage, Stage::Option) else {
            unreachable!("H1: an export was opened that nobody asked for");
        };
        let offer = match (opened, &purpose) {
            (Ok(offer), _) => offer,
            (Err(refusal), Purpose::ExportName) => return Err(Violation::ExportRefused(refusal)),
            (Err(refusal), Purpose::Info { option, .. } | Purpose::MetaContext { option, .. }) => {
                refuse(*option, refusal.reply_type(), &refusal.to_string(), out);
                return Ok(None);
            }
        };
        let selected = self.agreed.selected.iter().find(|(of, _)| *of == name);
        let contexts = selected.map(|(_, contexts)| contexts.clone()).unwrap_or_default();
        let style = ReplyStyle { headers: self.agreed.headers, contexts };
        let flags = transmission_flags(offer, &style, purpose.is_final());
        match purpose {
            Purpose::ExportName => {
                out.put_u64(offer.announced_size());
                out.put_u16(flags);
                out.put_bytes(0, if self.send_zeroes { 124 } else { 0 });
                Ok(Some(style))
            }
            Purpose::Info { option, wanted } => {
                describe(option, wanted, offer, flags, out);
                answer(option, NBD_REP_ACK, &[], out);
                Ok((option == NBD_OPT_GO).then_some(style))
            }
            Purpose::MetaContext { option, queries } => {
                self.on_contexts(option, name, queries.matches(&offer.snapshots), out);
                Ok(None)
            }
        }
    }

    fn on_contexts(&mut self, option: u32, export: String, matches: Vec<(String, Context)>, out: &mut BytesMut) {
        let selects = option == NBD_OPT_SET_META_CONTEXT;
        if selects && matches.len() > CONTEXTS_MAX {
            let message = format!("at most {CONTEXTS_MAX} contexts can be selected");
            return refuse(option, NBD_REP_ERR_TOO_BIG, &message, out);
        }
        for (id, (name, _)) in (1u32..).zip(&matches) {
            let id = if selects { id } else { 0 }; // in a list "reserved and SHOULD be set to zero"
            answer(option, NBD_REP_META_CONTEXT, &[&id.to_be_bytes(), name.as_bytes()], out);
        }
        if selects {
            self.agreed.selected = Some((export, matches.into_iter().map(|(_, context)| context).collect()));
        }
        answer(option, NBD_REP_ACK, &[], out);
    }
}
