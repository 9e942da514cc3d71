use ashlar_types::Duration;

/// Bounds and paces of a [`VolumeClient`](super::VolumeClient).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientLimits {
    /// Parts of requests that have a number and no answer (R10). Further ones wait inside, in order.
    pub unanswered_max: usize,
    /// How far the numbers of unanswered parts may lie apart: an OSD keeps that many retry ids of a session at most.
    pub span_max: usize,
    /// Further parts wait while the unanswered ones ask for so many bytes. Far less than an OSD queues for a connection (docs/internals/protocol.md).
    pub read_bytes_max: u64,
    /// A part without an answer for this long is sent again; doubled each time, up to sixteen times this,
    /// or to the time that its data takes at 32 KiB/s.
    pub answer_timeout: Duration,
    /// A read that the member which keeps its block has not answered for this long goes to the primary.
    pub keeper_timeout: Duration,
    /// Then it gets no such reads for this long,
    pub late_keeper_pause: Duration,
    /// and if it says that it serves none of a PG, none of that one for this long.
    pub keeper_pause: Duration,
    /// An OSD that lets `answer_timeout` pass, and answers no hello for this much longer, is reported as unreachable.
    pub greeting_grace: Duration,
    /// A connection that isn't open and greeted by then is given up. After two such attempts in a row the timeout doubles,
    /// up to four times this value.
    pub connect_timeout: Duration,
    /// Between attempts to connect to one OSD; doubled from the first to the second.
    pub reconnect_min: Duration,
    pub reconnect_max: Duration,
    /// Between attempts to get a PG to take requests, doubled from the first to the second. One part at a time tries.
    pub retry_min: Duration,
    pub retry_max: Duration,
    /// Between two demands for the view.
    pub view_interval: Duration,
    /// A capability is renewed within this time after a rotation of the keys.
    pub renewal_spread: Duration,
    /// How many damaged answers to one part are asked again before it fails.
    pub damaged_retries_max: u32,
    /// Chunks that one `Extents` request looks at; its answer says how far it went.
    pub extents_chunks_max: u32,
    /// The same for `Layers`, where those in which nothing was ever written cost next to nothing.
    pub layers_chunks_max: u32,
}

impl ClientLimits {
    /// The timeout of a connection after this many attempts have timed out. A fixed one would never let a client connect
    /// to an OSD that is slower, and each attempt would cost that OSD another handshake.
    pub(crate) fn connect_timeout_after(&self, timeouts: u32) -> Duration {
        Duration(self.connect_timeout.0.saturating_mul(1 << timeouts.saturating_sub(1).min(2)))
    }
}

impl Default for ClientLimits {
    fn default() -> ClientLimits {
        ClientLimits {
            unanswered_max: 256,
            span_max: 4096,
            // Fills 25 Gbit/s over 5 ms.
            read_bytes_max: 16 << 20,
            answer_timeout: Duration::from_millis(1000),
            keeper_timeout: Duration::from_millis(300),
            late_keeper_pause: Duration::from_millis(10_000),
            keeper_pause: Duration::from_millis(1000),
            greeting_grace: Duration::from_millis(500),
            connect_timeout: Duration::from_millis(1000),
            reconnect_min: Duration::from_millis(5),
            reconnect_max: Duration::from_millis(250),
            retry_min: Duration::from_millis(1),
            retry_max: Duration::from_millis(50),
            view_interval: Duration::from_millis(100),
            renewal_spread: Duration::from_millis(3_600_000),
            damaged_retries_max: 3,
            extents_chunks_max: 64,
            layers_chunks_max: 256 << 10,
        }
    }
}

/// A pause that doubles with each use until it is reset.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    last: Duration,
}

impl Backoff {
    pub(super) fn pause(&mut self, min: Duration, max: Duration) -> Duration {
        self.last = Duration((self.last.0 * 2).clamp(min.0, max.0));
        self.last
    }

    pub(super) fn reset(&mut self) {
        self.last = Duration::ZERO;
    }
}
