//! A heartbeat names a view only when the core has the keys of that view. By that the metadata service knows that older keys are refused
//! here, and answers whoever has rotated them.

use ashlar_osd_core::Action;
use ashlar_types::Revision;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};

#[derive(Debug, Default)]
pub(super) struct KeyedView {
    /// The core's first request for the keys that it lacks. It ignores answers to earlier ones.
    asked: Option<u64>,
    told: Revision,
}

impl KeyedView {
    /// `actions`: what the core has made of a view.
    pub(super) fn on_view(&mut self, actions: &[Action]) {
        for action in actions {
            if let Action::Control(id, ControlRequest::CapabilityKeys) = action {
                self.asked = Some(*id);
            }
        }
    }

    pub(super) fn on_answer(&mut self, id: u64, answer: &Result<ControlReply, ControlError>) {
        if matches!(answer, Ok(ControlReply::CapabilityKeys(_))) {
            self.asked = self.asked.filter(|first| id < *first);
        }
    }

    /// The revision for a heartbeat, where the core's view is `newest`.
    pub(super) fn tell(&mut self, newest: Revision) -> Revision {
        if self.asked.is_none() {
            self.told = newest;
        }
        self.told
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::KeyNumber;
    use ashlar_types::capability::{KeyRing, Secret};

    #[test]
    fn a_view_is_told_only_when_keys_have_come_that_were_asked_for_after_it() {
        let key = Secret([1; 32]);
        let ring = KeyRing { number: KeyNumber(3), previous: key, current: key, next: key };
        let (mut view, keys) = (KeyedView::default(), Ok(ControlReply::CapabilityKeys(ring)));
        view.on_view(&[Action::Control(1, ControlRequest::PoolList)]);
        assert_eq!(view.tell(Revision(5)), Revision(5));
        view.on_view(&[Action::Control(2, ControlRequest::CapabilityKeys)]);
        view.on_view(&[Action::Control(3, ControlRequest::CapabilityKeys)]);
        view.on_view(&[]);
        view.on_answer(2, &keys);
        view.on_answer(3, &Err(ControlError::Busy));
        assert_eq!(view.tell(Revision(8)), Revision(5));
        view.on_answer(4, &keys);
        assert_eq!(view.tell(Revision(8)), Revision(8));
    }
}
