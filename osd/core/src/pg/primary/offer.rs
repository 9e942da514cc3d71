//! Offers a volume's new stack to a client whose request names an older one, so that a snapshot does not make the
//! client depend on the metadata service
//! (docs/decisions/026-stacks-are-named-by-clients.md#without-the-metadata-service).

use crate::ConnId;
use crate::bug::Bug;
use crate::env::Env;
use crate::net::Peer;
use crate::pg::Pg;
use ashlar_types::lineage::StackRecord;
use ashlar_wire::{IoRequest, Message, SignedStack, Stack};

impl Pg {
    /// `has_base` says whether the client reads unwritten blocks from a clone's parent.
    pub(super) fn offer_stack(&self, conn: ConnId, request: &IoRequest, has_base: bool, env: &mut Env) {
        if let Some(stack) = self.newer_stack(conn, request, has_base, env)
            && let Some(signature) = env.net.sign_stack(conn, &stack)
        {
            env.reply(conn, Message::SignedStack(SignedStack { stack, signature }));
        }
    }

    fn newer_stack(&self, conn: ConnId, request: &IoRequest, has_base: bool, env: &Env) -> Option<Stack> {
        // Another member can have a floor that is newer than its view, which then lacks the barriers to wait for.
        let Some(Peer::Client(client)) = env.net.peer(conn).filter(|_| self.is_active()) else { return None };
        let stored = env.store.pg(self.id).and_then(|state| state.fences.floors.get(&request.volume));
        let pending = env.view.barriers.iter().find(|barrier| barrier.volume == request.volume);
        // The pending floor wins a tie. The stored one is newer only if it was relayed.
        let floor = stored.into_iter().chain(pending.map(|b| &b.floor)).max_by_key(|floor| floor.stack_revision)?;
        let (record, rule) = StackRecord::decode_with_rule(floor.lineage.as_ref()?)?;
        // An offer cannot tell the client that its volume has been flattened.
        if record.is_clone != has_base || floor.fences(request.attachment, request.generation) {
            return None;
        }
        let layers = if rule.attachments.contains(&request.attachment) {
            let must_wait = env.relayed_waits.is_any_pending(&rule.waits_for, &env.view);
            record.layers().filter(|_| !must_wait || Bug::StackOfferedEarly.is_planted())?
        } else {
            // A reader of frozen layers needs only the new revision. A job's worker needs the metadata service anyway.
            let named = client.stack(request.stack_revision).filter(|old| old.is_proven && client.hello.read_only)?;
            let below = named.below.iter().flat_map(|layers| layers.iter().copied());
            std::iter::once(named.top).chain(below).collect()
        };
        Some(Stack { revision: floor.stack_revision, layers })
    }
}
