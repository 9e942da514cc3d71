//! Sends events to the compute service (core/compute.rs). After the last try a message to the user takes their place.

use super::backup::must_be_held;
use crate::core::compute::{self, Event, Notice};
use crate::nova::TellError;
use crate::service::tasks::{Held, StepError};
use uuid::Uuid;

const TRIES: u32 = 8;

pub(super) async fn tell(held: &Held, notice: &Notice) -> Result<(), StepError> {
    let Err(error) = try_often(held, notice).await? else { return held.end(|_| {}).await };
    tracing::warn!(volume = %notice.volume, event = ?notice.event, %error, "cannot notify the compute service");
    let told = Uuid::new_v4();
    held.end(|draft| compute::give_up(draft, notice, told)).await
}

async fn try_often(held: &Held, notice: &Notice) -> Result<Result<(), TellError>, StepError> {
    let Some(nova) = held.service.nova() else { return Ok(Err(TellError::NoService)) };
    if notice.event == Event::Extended {
        tokio::time::sleep(nova.size_delay).await;
    }
    let (mut tries, mut pause) = (1, nova.pause);
    loop {
        must_be_held(held).await?;
        match nova.tell(notice).await {
            Err(error) if error.may_pass() && tries < TRIES => {
                tracing::warn!(volume = %notice.volume, %error, "retrying a notification to the compute service");
            }
            sent => return Ok(sent),
        }
        tokio::time::sleep(pause).await;
        tries += 1;
        pause *= 2;
    }
}
