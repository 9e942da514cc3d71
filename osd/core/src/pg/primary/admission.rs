//! Admission of requests: capability, epoch, floor, retry id and checksums are checked before anything is queued.
//!
//! W3: `ops` has at most one entry for a retry id, from admission until the reply. A repeated request only redirects
//! the reply (R10).

use super::{Primary, Queued, ReadOp, ReplyTo, refusal};
use crate::ConnId;
use crate::bug::Bug;
use crate::env::Env;
use crate::net::{Below, Peer};
use crate::perf::Stopwatch;
use crate::pg::layers::Form;
use crate::pg::over::{self, SentBase};
use crate::pg::staging::Staging;
use crate::pg::{Pg, Role, compare};
use ashlar_types::{AttachmentId, BLOCK_BYTES, BlockRange, CHUNK_BYTES, StackRevision};
use ashlar_wire::{IoKind, IoRequest, IoStatus};

/// Requests that one PG holds at a time; more are answered `Retry`.
pub(super) const OPS_MAX: usize = 8192;

impl Pg {
    /// Handles a client's request: runs the checks that need no waiting, then starts or queues it.
    pub(crate) fn on_request(&mut self, conn: ConnId, mut request: IoRequest, form: Form, env: &mut Env) {
        let epoch = self.config.epoch;
        let is_layers = matches!(form, Form::Layers);
        let (base, staging) = match form {
            Form::Plain | Form::Layers => (None, Staging::None),
            Form::Over(base) => (Some(base), Staging::None),
            Form::Staged { is_over, copies } => (is_over.then(Vec::new), self.staging_of(&request, &copies)),
        };
        let is_over = base.is_some();
        let base = over::split(&mut request, base.unwrap_or_default());
        let is_right = !is_layers || request.kind == IoKind::Extents;
        let checked = if is_right {
            self.check_request(conn, &request, is_layers, base.as_ref(), env)
        } else {
            Err(IoStatus::Invalid)
        };
        let below = match checked {
            Ok(below) => below,
            Err(status) => {
                // The write may have reached the layer before it was frozen. A retry in the next layer would apply it
                // twice.
                let is_stale_write = status == IoStatus::StaleStack && request.kind.is_write();
                if is_stale_write && self.is_repeated(conn, &request, env) {
                    return;
                }
                // Layer queries and fills can name a part of the stack, and do not show whether the client has a base.
                if status == IoStatus::StaleStack && !is_layers && request.kind != IoKind::Fill {
                    self.offer_stack(conn, &request, is_over, env);
                }
                // `StaleStack` promises that it was not done, and retry ids are dropped with their layer.
                let is_retired =
                    || env.store.pg(self.id).is_some_and(|s| s.fences.retired.contains(request.chunk.layer));
                let status = if is_stale_write && is_retired() { IoStatus::LayerGone } else { status };
                env.reply(conn, refusal(request.op, status, epoch));
                return;
            }
        };
        let range = BlockRange::covering(request.offset, request.len).expect("the request's range was checked");
        let over = is_over.then(|| base.unwrap_or_default().into_blocks());
        let queued = Queued { conn, request, range, below, over, is_layers, watch: Stopwatch::start(env.now) };
        if !self.is_active() {
            return self.begin_member_read(queued, env);
        }
        if queued.is_write() && self.is_repeated(conn, &queued.request, env) {
            return;
        }
        if queued.request.kind == IoKind::CompareAndWrite && compare::resends_mismatch(conn, &queued.request, env) {
            return;
        }
        let primary = self.expect_primary();
        let waiting = primary.chunks.get(&queued.request.chunk).map_or(0, |c| c.queue.len());
        if waiting + primary.unleased.len() > 0 && primary.joins_waiting_read(&queued) {
            return;
        }
        // A client repeats a read only after a long wait, so a fast disk is spared the search.
        let may_be_running = env.store.is_seeking() || env.progress.has_slow_reads(env.now);
        if may_be_running && !queued.is_write() && primary.joins_running_read(&queued) {
            return;
        }
        if primary.ops.len() >= OPS_MAX || primary.reads.len() + primary.unleased.len() + waiting >= OPS_MAX {
            env.reply(conn, refusal(queued.request.op, IoStatus::Retry, epoch));
            return;
        }
        if queued.is_write() {
            primary.ops.insert(queued.request.op, ReplyTo { staging, ..ReplyTo::new(conn, &queued.request) });
        }
        self.start_or_queue(queued, env);
    }

    /// Checks fencing (docs/internals/replication.md#fencing), then epochs, then the request itself. Returns the layers
    /// below the one that the request names.
    fn check_request(
        &self,
        conn: ConnId,
        request: &IoRequest,
        is_layers: bool,
        base: Option<&SentBase>,
        env: &Env,
    ) -> Result<Below, IoStatus> {
        let Some(Peer::Client(client)) = env.net.peer(conn) else { return Err(IoStatus::Invalid) };
        let hello = &client.hello;
        let is_capable = hello.session == request.op.session
            && hello.volume == request.volume
            && client.is_in_scope(self.id.pool, is_layers)
            && hello.attachment == request.attachment
            && hello.generation == request.generation
            && (hello.read_only || hello.attachment != AttachmentId::FROZEN)
            && !(hello.read_only && request.kind.is_write());
        let is_aligned = request.offset.is_multiple_of(BLOCK_BYTES) && request.len.is_multiple_of(BLOCK_BYTES);
        let is_whole = request.offset.checked_add(request.len).is_some_and(|end| end <= CHUNK_BYTES)
            && request.len > 0
            && (request.kind != IoKind::Fill || is_aligned)
            && (request.kind != IoKind::CompareAndWrite || compare::is_in_one_block(request));
        let carries = request.kind.payload_bytes(request.len);
        let base = base.filter(|base| base.fits()).ok_or(IoStatus::Invalid)?;
        if !is_capable || !is_whole || request.chunk.is_shards() || request.payload.len() != carries {
            return Err(IoStatus::Invalid);
        }
        // Without the layers below it a block would read as zeroes.
        let stack = client.stack(request.stack_revision).filter(|stack| stack.top == request.chunk.layer);
        let Some(stack) = stack else { return Err(IoStatus::Invalid) };
        if request.epoch != self.config.epoch || !(self.is_active() || self.serves_as_member(request, env)) {
            return Err(IoStatus::WrongEpoch);
        }
        if crate::splitting::is_misplaced(env, request, client.slice_key) {
            return Err(IoStatus::Invalid);
        }
        self.recheck_request(request, env)?;
        if self.is_stranded() {
            // What can't be decoded now may be when another member has joined.
            return Err(IoStatus::Retry);
        }
        if !stack.is_proven {
            // N5 in net/signed.rs: an honest client has a newer stack, whose barrier is on its way here.
            return Err(IoStatus::Retry);
        }
        if self.misses_adopted_merge(request.chunk, &stack.below, env) {
            return Err(IoStatus::Retry);
        }
        if let Some(state) = env.store.pg(self.id) {
            let lowest = state.sessions.get(&request.op.session).map(|s| s.lowest_unanswered);
            if lowest.is_some_and(|lowest| request.op.number < lowest) {
                return Err(IoStatus::StaleOp);
            }
        }
        if (request.kind.carries_data() && !crate::pg::write::fragments_match(request)) || !base.is_undamaged() {
            return Err(IoStatus::BadChecksum);
        }
        Ok(stack.below.clone())
    }

    /// Checks a request against the durable floors and those being raised (docs/internals/replication.md#fencing).
    pub(in crate::pg) fn check_floors(&self, request: &IoRequest, env: &Env) -> Result<(), IoStatus> {
        let coming = match &self.role {
            Role::Active(primary) => Some(&primary.floors).filter(|floors| !floors.is_empty()),
            _ if self.serves_as_member(request, env) => None,
            _ => return Err(IoStatus::WrongEpoch),
        };
        let fences = env.store.pg(self.id).map(|s| &s.fences);
        // The attachment may continue in another pool, which only the metadata service knows.
        let gone = || if request.attachment == AttachmentId::FROZEN { IoStatus::Fenced } else { IoStatus::LayerGone };
        if fences.is_some_and(|f| f.gone.contains(request.volume)) {
            return Err(gone());
        }
        let durable = fences.and_then(|f| f.floors.get(&request.volume));
        if let Some(floor) = durable {
            check_floor(floor, request)?;
        }
        let mut is_coming = false;
        if let Some(floors) = coming {
            for op in floors.of_volume(request.volume) {
                check_floor(&op.barrier.floor, request)?;
                is_coming |= op.is_raising(request.stack_revision);
            }
            if floors.gone.contains(request.volume) {
                return Err(gone());
            }
        }
        // L2 in pg/floor.rs: a new stack is served only when no client can read or write through the old one.
        let passed = durable.map_or(StackRevision::FIRST, |f| f.stack_revision.max(StackRevision::FIRST));
        if request.stack_revision > passed || is_coming { Err(IoStatus::Retry) } else { Ok(()) }
    }

    /// Handles a duplicate write, and returns whether it was one (R10). A committed write is acknowledged again, and a
    /// write in flight gets its reply on the newer connection.
    fn is_repeated(&mut self, conn: ConnId, request: &IoRequest, env: &mut Env) -> bool {
        let (pg, op) = (self.id, request.op);
        let done = env.store.pg(pg).and_then(|s| s.sessions.get(&op.session)).and_then(|s| {
            let (chunk, version) = s.writes.get(&op.number)?;
            if Bug::ForgottenRetryId.is_planted() && s.writes.keys().rev().take(2).all(|n| *n != op.number) {
                return None;
            }
            Some(*version <= env.store.versions(pg, *chunk).committed)
        });
        let epoch = self.config.epoch;
        // EC5: the write may have been committed by too few members. It waits for an epoch that has enough.
        let may_acknowledge = self.scheme.is_none() || self.has_min_size(true);
        let Some(primary) = self.primary() else { return true };
        match done {
            Some(true) if may_acknowledge => {
                primary.ops.remove(&op);
                env.reply(conn, refusal(op, IoStatus::Ok, epoch));
                true
            }
            Some(_) => {
                primary.ops.insert(op, ReplyTo::new(conn, request));
                true
            }
            None => match primary.ops.get_mut(&op) {
                Some(to) => {
                    to.conn = conn;
                    true
                }
                None => false,
            },
        }
    }
}

impl Primary {
    /// If the read duplicates a waiting one, redirects that read's reply to the newer connection and returns true.
    fn joins_waiting_read(&mut self, repeated: &Queued) -> bool {
        let in_chunk = self.chunks.get_mut(&repeated.request.chunk).into_iter().flat_map(|c| &mut c.queue);
        let waiting = in_chunk.chain(&mut self.unleased).find(|q| q.request.op == repeated.request.op);
        waiting.map(|q| q.conn = repeated.conn).is_some()
    }

    /// Like [`Primary::joins_waiting_read`], for a read that is already at the disk.
    fn joins_running_read(&mut self, repeated: &Queued) -> bool {
        let is_it = |read: &ReadOp| read.queued.request.op == repeated.request.op;
        // `values_mut` sorts, and `any` does not.
        if !self.reads.any(|read| is_it(read)) {
            return false;
        }
        self.reads.values_mut().filter(|read| is_it(read)).for_each(|read| read.queued.conn = repeated.conn);
        true
    }
}

pub(in crate::pg) fn check_floor(floor: &ashlar_types::view::Floor, request: &IoRequest) -> Result<(), IoStatus> {
    if floor.fences(request.attachment, request.generation) {
        return Err(IoStatus::Fenced);
    }
    let is_let_pass = Bug::StaleStackRead.is_planted() && request.kind == IoKind::Read;
    if request.stack_revision < floor.stack_revision && !is_let_pass {
        return Err(IoStatus::StaleStack);
    }
    Ok(())
}
