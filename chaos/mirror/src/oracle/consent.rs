//! Checks that a procedure gives up no data and fences no client beyond what its operator has agreed to.

use crate::cluster::Group;
use crate::report::{Check, Checked};
use crate::world::{Sender, Site};
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorRole};

/// What the manual says that a procedure may do. The default is a switchover of detached volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consent {
    pub fences: bool,
    /// This side may step down without a handover, whatever the peer has done.
    pub steps_down: bool,
    /// This side may step down for a peer that took over, and may set its own writes aside.
    pub follows_peer: bool,
    pub loss: Loss,
}

/// Which of the peer's writes a promotion may leave behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Loss {
    #[default]
    None,
    /// The lag of a replica. For a side that is rejoining, that is at most the RPO before this contact.
    Lag {
        reached_at: u64,
    },
    Any,
}

impl Site {
    pub fn check_consent(&self, sender: Sender, group: &Group, action: &MirrorAction, before: &Mirror) -> Checked {
        use MirrorAction as A;
        if let Sender::Procedure(consent) = sender {
            let is_allowed = self.is_allowed(consent, group, action, before);
            Check::Consent.require(is_allowed, || format!("{action:?} of {} exceeds {consent:?}", group.name))?;
        }
        match action {
            A::Demote { hand_over: false, .. } | A::Resync(_) => self.expect(group).is_rejoining = true,
            A::Demote { .. } | A::Commit { .. } | A::Promote { .. } => self.expect(group).is_rejoining = false,
            _ => {}
        }
        Ok(())
    }

    fn is_allowed(&self, consent: Consent, group: &Group, action: &MirrorAction, before: &Mirror) -> bool {
        use MirrorAction as A;
        // The peer's true record, unless a site has gone back in time, which no procedure can know.
        let other = self.peer().mirror(group).filter(|other| other.id == before.id && !self.truth(group).was_rewound);
        match action {
            A::Demote { force: true, .. } if !consent.fences => false,
            A::Demote { hand_over: false, .. } => {
                consent.steps_down || (consent.follows_peer && other.is_none_or(|other| other.term > before.term))
            }
            A::Resync(_) => consent.follows_peer,
            A::Promote { force: true, .. } => match consent.loss {
                Loss::None => false,
                Loss::Lag { reached_at } => {
                    let has_survivor = other.is_some_and(|other| other.role == MirrorRole::Primary)
                        && before.peer_state().is_none_or(|seen| seen.role.is_source());
                    let limit = reached_at.saturating_sub(before.settings.rpo_seconds * 1000);
                    let is_rejoining = self.expect(group).is_rejoining;
                    !(is_rejoining && has_survivor && self.lacks_write_before(group, limit))
                }
                Loss::Any => true,
            },
            // The other checks show that these lose nothing.
            A::Demote { .. } | A::Promote { .. } | A::Claim { .. } | A::Sync | A::Note { .. } => true,
            _ => false,
        }
    }

    /// Whether the peer acknowledged a write that this site lacks before that time, which is by this site's clock.
    fn lacks_write_before(&self, group: &Group, time: u64) -> bool {
        let Some((own, other)) = self.expect(group).tip().zip(self.peer().expect(group).tip()) else { return false };
        let truth = self.truth(group);
        let time = time.saturating_sub(self.clock_offset.get() + self.world.clock_error.get());
        truth.history.beyond(other, own).any(|write| truth.history.time(write) < time)
    }
}
