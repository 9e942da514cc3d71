//! Decides whose commands reach the volume (docs/decisions/050-one-gateway-has-the-volume.md).
//!
//! A host that gives up a controller repeats its commands on another one, and goes on writing. The originals may still be
//! in the network, or in the socket of a paused gateway. These rules keep them from landing afterwards:
//!
//! - Only an active controller submits commands. A host has at most one, and none outlasts the gateway's ownership.
//! - A controller becomes active only when its host has answered a message that was sent after the volume came here and
//!   after the host's other controllers were deactivated. So the host had not given it up by then, and using any other
//!   controller later deactivates it again.
//!
//! NVMe has no ping from the controller. But a host may have only one event request outstanding, so a new one answers
//! the last event.

use super::Subsystem;
use crate::protocol::controller::Role;
use crate::protocol::events::Event;
use crate::protocol::spec::{ANA_TRANSITION_SECONDS, Status};

/// After this time, a host that does not answer events is made to connect again, which proves as much.
const CHALLENGE_SECONDS: u32 = 3;

impl Subsystem {
    pub(super) fn owns_volume(&self) -> bool {
        self.state.ownership.is_some() && !self.is_fenced
    }

    pub(super) fn end_ownership(&mut self) {
        self.controllers.values_mut().for_each(|controller| controller.role = Role::Standby);
    }

    fn promote(&mut self, number: u16, role: Role) {
        let host = self.controller(number).host.clone();
        self.controllers.values_mut().filter(|it| it.host == host).for_each(|it| it.role = Role::Standby);
        self.controller(number).role = role;
    }

    /// The controller has no I/O queue yet, so each of its commands will follow the reply to a later Connect.
    pub(super) fn on_enabled(&mut self, number: u16) {
        if self.owns_volume() {
            self.promote(number, Role::Active);
        }
    }

    pub(super) fn on_event_request(&mut self, number: u16) {
        let controller = self.controller(number);
        if matches!(controller.role, Role::Challenged { is_sent: true }) && !controller.ignores_event_limit {
            (controller.role, controller.challenge_seconds) = (Role::Active, None);
            for (queue, request) in std::mem::take(&mut controller.held) {
                self.execute(queue, request, false);
            }
        } else if controller.role == Role::Standby {
            controller.challenge_seconds = None;
        }
        self.update_roles();
    }

    /// A host without multipath reads the ANA log only when its user asks, and would otherwise be refused for good.
    pub(super) fn age_transitions(&mut self) {
        for controller in self.controllers.values_mut() {
            let is_outdated = controller.was_reported_optimized && !controller.is_optimized;
            controller.transition_seconds = if is_outdated { controller.transition_seconds + 1 } else { 0 };
            if controller.transition_seconds == ANA_TRANSITION_SECONDS {
                (controller.was_reported_optimized, controller.transition_seconds) = (false, 0);
            }
        }
    }

    pub(super) fn age_challenges(&mut self) {
        for controller in self.controllers.values_mut() {
            if let Some(seconds) = &mut controller.challenge_seconds {
                *seconds += 1;
            }
        }
        self.remove_controllers("the host did not confirm the path", |it| {
            it.challenge_seconds > Some(CHALLENGE_SECONDS)
        });
        self.update_roles();
    }

    /// Takes the next step for each standby controller that has commands, and announces the resulting ANA states.
    pub(super) fn update_roles(&mut self) {
        let numbers: Vec<u16> = self.controllers.keys().copied().collect();
        for &number in &numbers {
            let controller = &self.controllers[&number];
            if controller.role != Role::Standby || controller.held.is_empty() {
                continue;
            }
            if controller.was_reported_optimized && !self.is_optimized(number) {
                // The host chose this path by an outdated log. Serving it would take the volume back from the better one.
                for (queue, request) in std::mem::take(&mut self.controller(number).held) {
                    self.complete(queue, request, Status::ANA_TRANSITION);
                }
            } else if !self.owns_volume() {
                self.queries.refresh_if_idle();
            } else if !self.other_roles(number).any(|role| matches!(role, Role::Challenged { .. })) {
                self.promote(number, Role::Challenged { is_sent: false });
                self.controller(number).challenge_seconds.get_or_insert(0);
            }
        }
        for number in numbers {
            let is_optimized = self.is_optimized(number);
            let controller = self.controller(number);
            if std::mem::replace(&mut controller.is_optimized, is_optimized) != is_optimized {
                controller.log_changes += 1;
                controller.events.raise(Event::AnaChanged);
            }
        }
        self.send_events();
    }

    fn is_optimized(&self, number: u16) -> bool {
        self.state.ownership.is_some() && self.other_roles(number).all(|role| role == Role::Standby)
    }

    /// The roles of the same host's other controllers.
    fn other_roles(&self, number: u16) -> impl Iterator<Item = Role> {
        let host = &self.controllers[&number].host;
        self.controllers.iter().filter(move |(other, it)| **other != number && it.host == *host).map(|(_, it)| it.role)
    }
}
