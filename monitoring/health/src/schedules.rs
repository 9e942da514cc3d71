//! The summary of schedules that status and metrics show.

use crate::Protection;
use ashlar_schedule_types::State;

/// The number of schedules in every state, by the state's name.
pub fn count_states(protection: &Protection) -> [(&'static str, u64); 6] {
    [State::Waiting, State::Running, State::Paused, State::Standby, State::Failing, State::Overdue].map(|state| {
        let matching = protection.schedules.iter().filter(|schedule| schedule.state(protection.at()) == state);
        (state.word(), matching.count() as u64)
    })
}
