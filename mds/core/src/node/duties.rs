//! Duties that one process should perform at a time, such as running a peer's mirrors. They are not replicated, so a
//! new leader gives each to the first process that asks.

use crate::state::check_text;
use ashlar_types::control::ControlError;
use ashlar_types::{Duration, Name, Tick};
use std::collections::BTreeMap;

const DUTIES_MAX: usize = 1024;
const SECONDS_MAX: u32 = 60;

#[derive(Default)]
pub(super) struct Duties(BTreeMap<Name, (String, Tick)>);

impl Duties {
    pub(super) fn take(&mut self, now: Tick, duty: &Name, holder: &str, seconds: u32) -> Result<(), ControlError> {
        check_text("the holder of a duty", holder, false)?;
        if seconds > SECONDS_MAX {
            return Err(ControlError::Invalid(format!("a duty lasts at most {SECONDS_MAX} s")));
        }
        self.0.retain(|_, (_, until)| *until > now);
        match self.0.get(duty) {
            Some((other, _)) if other != holder => {
                Err(ControlError::Exists { what: format!("holder of {duty}"), name: other.clone() })
            }
            None if self.0.len() >= DUTIES_MAX => Err(ControlError::Limit(format!("there are {DUTIES_MAX} duties"))),
            _ => {
                self.0
                    .insert(duty.clone(), (holder.to_owned(), now + Duration::from_millis(u64::from(seconds) * 1000)));
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duty_passes_on_only_when_its_holder_stops_renewing() {
        let (mut duties, duty) = (Duties::default(), Name::new("mirrors").unwrap());
        let mut take = |second: u64, holder| {
            duties.take(Tick::default() + Duration::from_millis(second * 1000), &duty, holder, 5).is_ok()
        };
        assert_eq!([take(0, "a"), take(1, "b"), take(4, "a"), take(8, "b")], [true, false, true, false]);
        assert_eq!([take(9, "b"), take(10, "a")], [true, false]);
    }
}
