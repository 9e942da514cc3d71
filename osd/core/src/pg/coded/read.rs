//! Completes what the primary has read of its own store with the blocks whose data is elsewhere, or bad here. Whoever asked the store goes on as in a
//! replicated PG, and sees as `bad` only what nobody can give.
//!
//! The moment of the read is that at which the index was read. What it named may be replaced before it is fetched; then the index is read again.

use super::gather::{Gather, Goal};
use crate::env::Env;
use crate::pg::repair::Waiting;
use crate::pg::{Pending, Pg};
use crate::store::api::{ReadOutcome, Token};
use ashlar_types::{BlockIndex, Version};
use ashlar_wire::{BlockState, Content};

/// So often the same blocks must have been sought in vain before they count as lost: a disk's error may pass.
const TRIES: u32 = 3;

#[derive(Debug)]
pub(super) struct WaitingRead {
    token: Token,
    pending: Pending,
    outcome: ReadOutcome,
    tries: u32,
}

/// What a read has sought in vain, and how often.
#[derive(Debug)]
pub(super) struct Failure {
    blocks: Vec<(BlockIndex, Version)>,
    tries: u32,
}

impl Pg {
    /// Gives the outcome back if it lacks nothing; else [`Pg::on_whole_read`] gets it later.
    pub(in crate::pg) fn complete_read(
        &mut self,
        token: Token,
        pending: Pending,
        mut outcome: ReadOutcome,
        env: &mut Env,
    ) -> Option<(Pending, ReadOutcome)> {
        let Some(scheme) = self.scheme.clone() else { return Some((pending, outcome)) };
        let failure = self.gathers.failures.remove(&token);
        let is_current = self.is_active() && pending.epoch_of_data_read() == Some(self.config.epoch);
        let is_same = |failure: &Failure| failure.blocks.iter().all(|(at, stamp)| outcome.state(*at).stamp == *stamp);
        let is_clients = matches!(pending, Pending::ClientRead { .. } | Pending::ReadModifyWrite { .. });
        if is_current && is_clients && failure.as_ref().is_some_and(|failure| !is_same(failure)) {
            // The layer may have been given up meanwhile, and would read as zeroes: the request is judged again (M4 in merge.rs).
            self.primary()?.stack_reads.remove(&token);
            self.read_anew(token, &pending, env);
            return None;
        }
        let tries = failure.filter(is_same).map_or(0, |failure| failure.tries);
        if !is_current || outcome.data.is_empty() || (outcome.remote.is_empty() && outcome.bad.is_empty()) {
            return Some((pending, outcome));
        }
        let class = pending.io_class(env.store.is_seeking());
        let mut gather = Gather::new(Goal::Repair, class, scheme, outcome.chunk);
        let stack_read = self.primary().and_then(|primary| primary.stack_reads.get(&token));
        for ((block, stamp, content), data) in outcome.contents().zip(&outcome.data) {
            let is_needed = data.is_empty() && stack_read.is_none_or(|read| read.needs(&outcome, block));
            match content {
                Content::Striped(crc) if is_needed => gather.expect(block, stamp, crc).is_wanted = true,
                Content::Here(crc) | Content::Elsewhere(crc) if is_needed => {
                    gather.copies.insert(block, (BlockState { stamp, crc: Some(crc) }, None));
                }
                _ => {}
            }
        }
        let (damaged, unindexed) = outcome.bad.iter().partition(|block| outcome.state(**block).crc.is_some());
        outcome.bad = damaged;
        if !outcome.bad.is_empty() {
            self.repair_for(Waiting::Nobody, &outcome, env);
        }
        outcome.bad = unindexed;
        gather.goal = Goal::Read(Box::new(WaitingRead { token, pending, outcome, tries }));
        let question = env.new_token();
        self.begin_gather(question, gather, env);
        None
    }

    pub(super) fn finish_read(&mut self, gather: Gather, env: &mut Env) {
        let Gather { goal: Goal::Read(read), scheme, stripes, copies, .. } = gather else {
            unreachable!("the caller looked");
        };
        let WaitingRead { token, pending, mut outcome, tries } = *read;
        let first = outcome.range.first().0;
        let mut sought = Vec::new();
        for (row, stripe) in &stripes {
            let block = |position: usize| BlockIndex(scheme.code().blocks_of(*row).first().0 + position as u16);
            sought.extend((0..stripe.shards.len()).filter(|at| stripe.shards[*at].is_wanted).map(block));
            for (position, data) in stripe.wanted(&scheme) {
                outcome.data[usize::from(block(position).0 - first)] = data;
            }
        }
        for (block, (_, copy)) in copies {
            sought.push(block);
            outcome.data[usize::from(block.0 - first)] = copy.unwrap_or_default();
        }
        sought.retain(|block| outcome.data[usize::from(block.0 - first)].is_empty());
        if !sought.is_empty() && tries + 1 < TRIES {
            let blocks = sought.into_iter().map(|block| (block, outcome.state(block).stamp)).collect();
            self.gathers.failures.insert(token, Failure { blocks, tries: tries + 1 });
            return env.read_runs(token, self.id, outcome.chunk, outcome.asked(), pending);
        }
        outcome.bad.extend(sought);
        outcome.bad.sort_unstable();
        self.on_whole_read(token, pending, outcome, env);
    }
}
