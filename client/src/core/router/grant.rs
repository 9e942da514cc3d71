//! Following the session's grant: a newer stack of layers or a renewed capability is asked for when it is needed, and taken up while
//! requests are under way. A part whose stack was too old waits for the newer one, and gets a new number (K1 in stacks.rs).

use super::Router;
use crate::core::ClientAction;
use crate::core::link::LinkState;
use crate::core::part::{Part, ReadKind};
use ashlar_types::capability::Capability;
use ashlar_types::control::BaseLayer;
use ashlar_types::{LayerId, OpNumber, OsdId, StackRevision, Tick};
use ashlar_wire::{Message, SignedStack};

impl Router {
    pub(in crate::core) fn on_stack(
        &mut self,
        now: Tick,
        revision: StackRevision,
        layers: Vec<LayerId>,
        base: Option<BaseLayer>,
        capability: Option<Capability>,
        actions: &mut Vec<ClientAction>,
    ) {
        let is_newer = self.stacks.learn(revision, layers.clone());
        let is_newest = revision == self.stacks.newest() && layers.first() == Some(&self.stacks.top(revision));
        if let Some(capability) = capability.filter(|_| is_newest) {
            self.on_capability(now, capability, layers, actions);
        }
        if is_newer {
            if base.is_none() && self.grant.base.take().is_some() {
                self.flattened = Some(revision);
            }
            self.use_newest_stack(now, actions);
        }
    }

    /// A primary has offered a stack, which it does only while the rest of the grant is unchanged.
    pub(in crate::core) fn on_offer(
        &mut self,
        now: Tick,
        from: OsdId,
        SignedStack { stack, signature }: SignedStack,
        actions: &mut Vec<ClientAction>,
    ) {
        // An offer names no volume. One that was sent before a cutover finds no link here, and must not count.
        let is_connected = self.links.get(&from).is_some_and(|link| matches!(link.state, LinkState::Up));
        if is_connected && self.stacks.learn(stack.revision, stack.layers.clone()) {
            self.stacks.sign_newest(stack.layers, signature);
            self.use_newest_stack(now, actions);
        }
    }

    fn use_newest_stack(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
        let held = self.window.iter().filter_map(|(_, part)| part.stack).collect();
        self.stacks.forget_except(&held);
        self.pump_all(now, actions);
    }

    /// Of the newest stack. Open connections are renewed in place, so that no request waits.
    fn on_capability(
        &mut self,
        now: Tick,
        capability: Capability,
        layers: Vec<LayerId>,
        actions: &mut Vec<ClientAction>,
    ) {
        let is_renewed = self.renewal.on_granted(capability);
        let has_other_layers = self.stacks.sign_newest(layers, capability.stack);
        for (osd, link) in &mut self.links {
            if is_renewed || has_other_layers {
                link.sent_stacks.clear();
            }
            if is_renewed
                && matches!(link.state, LinkState::Greeting { .. } | LinkState::Probing { .. } | LinkState::Up)
            {
                actions.push(ClientAction::LinkSend(*osd, Message::Renew(capability.session)));
            }
        }
        if has_other_layers {
            self.ask_for_layers_anew(now, actions);
        }
        // A late answer may have brought an old one.
        self.want_stack(now, actions);
    }

    /// Answers that are under way name places in the stack as it was. Under new numbers, those answers count for nothing.
    fn ask_for_layers_anew(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
        let is_asked = |part: &Part| part.read_kind() == ReadKind::Layers && part.stack.is_some();
        let asked: Vec<OpNumber> =
            self.window.iter().filter(|(_, part)| is_asked(part)).map(|(number, _)| number).collect();
        for number in asked {
            if let Some(mut part) = self.remove_part(now, number, actions) {
                (part.sent, part.stack) = (None, None);
                self.restarts.push_back(part);
            }
        }
    }

    /// A part that begins anew with the newest stack. While that is known to be too old, only a probe does so.
    pub(in crate::core) fn next_restart(&mut self, now: Tick) -> Option<Part> {
        let must_wait = self.stacks.is_wanted() && (self.restarts.is_empty() || !self.stacks.take_probe(now));
        if must_wait { None } else { self.restarts.pop_front() }
    }

    /// Asks for a newer stack or capability if one is wanted.
    pub(super) fn want_stack(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
        if !self.stacks.is_wanted() {
            let Some(due) = self.renewal.due() else { return };
            if now < due {
                return self.wake_by(due);
            }
        }
        if now >= self.stack_not_before {
            self.stack_not_before = now + self.limits.view_interval;
            self.renewal.on_asked(now);
            actions.push(ClientAction::WantStack);
        }
        self.wake_by(self.stack_not_before);
    }
}
