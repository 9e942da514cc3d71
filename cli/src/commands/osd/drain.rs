//! `ashlar osd drain` and `replace`: has an OSD hold nothing, if its copies have a place elsewhere, and waits until that is so. The wish lives in the metadata
//! service, so the command may end while it goes on.

use super::osd_set::{out, set};
use crate::commands::layout::move_job;
use crate::commands::layout::plan::{CopyBytes, count};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use crate::placement;
use crate::transfer::{Progress, Unit, interrupts};
use ashlar_ops::drain;
use ashlar_types::OsdId;
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::OsdChange;
use ashlar_types::view::ClusterView;
use serde::Serialize;
use std::time::Duration;
use tokio::time::Instant;

const LOOK: Duration = Duration::from_millis(200);
/// Without any copy gone for so long, somebody looks whether one can go at all.
const DOUBT: Duration = Duration::from_secs(30);

pub async fn run(control: &Control, id: OsdId, wait: bool) -> Result<Output, CliError> {
    let view = control.view().await?;
    let copies = placement::copies_on(&view, id);
    let stay = if copies > 0 { drain::check(control, &[id]).await?.stuck } else { 0 };
    if stay > 0 {
        let what = format!(
            "cannot drain {id}: no other OSD can take {stay} of its {}, because its pools need more OSDs, hosts, racks or zones; \
             add some first",
            count(copies, "copy", "copies")
        );
        return Err(CliError::Precondition { what });
    }
    if !wait {
        return out(control, id).await;
    }
    set(control, id, OsdChange::Out(true)).await?;
    attend(control, id, view).await
}

pub async fn replace(control: &Control, id: OsdId, with: OsdId, wait: bool) -> Result<Output, CliError> {
    let view = control.view().await?;
    control.ask(ControlRequest::OsdReplace { osd: id, with }).await?;
    if wait {
        return attend(control, id, view).await;
    }
    let copies = placement::copies_on(&view, id);
    let text = format!("{id} is out: its {} to {with}", count(copies, "copy moves", "copies move"));
    let output = Output::new(text, ReplacementJson { osd: id.0, with: with.0, copies });
    move_job::announce(control, |goal| goal.osd() == Some(id), output).await
}

/// `view`: from before it was to be emptied.
async fn attend(control: &Control, id: OsdId, view: ClusterView) -> Result<Output, CliError> {
    let copies = placement::copies_on(&view, id);
    let service = control.status().await?;
    let drain =
        Drain { id, copies, copy_bytes: CopyBytes::new(&view, &service.usage).of_osd(id), begun: Instant::now() };
    drain.wait(control, view).await
}

struct Drain {
    id: OsdId,
    /// At first.
    copies: usize,
    copy_bytes: u64,
    begun: Instant,
}

impl Drain {
    async fn wait(&self, control: &Control, mut view: ClusterView) -> Result<Output, CliError> {
        let mut interrupt = interrupts()?;
        let unit = Unit::Items { plural: "copies", bytes_each: self.copy_bytes };
        let mut progress = Progress::starting_at(format!("draining {}", self.id), unit, 0, self.copies as u64);
        let (mut left, mut changed) = (self.copies, Instant::now());
        while left > 0 {
            tokio::select! {
                _ = interrupt.recv() => break,
                () = tokio::time::sleep(LOOK) => {}
            }
            view.apply(control.view_since(view.revision).await?);
            if placement::place(&view, self.id).out.is_none() {
                return Ok(self
                    .output(left)
                    .failed(Some(format!("the drain stopped because {} was marked in again", self.id))));
            }
            // A member that is down leaves at once: the job knows of the copies that are still being made in its place.
            let now = match placement::copies_on(&view, self.id) {
                0 => drain::copies_left(&view, &move_job::status(control).await?, self.id),
                copies => copies,
            };
            if now != left {
                (left, changed) = (now, Instant::now());
            } else if changed.elapsed() > DOUBT {
                changed = Instant::now();
                if drain::check(control, &[self.id]).await?.stuck > 0 {
                    progress.note(&format!(
                        "no other OSD can take the remaining data of {}: add OSDs, or run `ashlar osd in {}`",
                        self.id, self.id.0
                    ));
                }
            }
            progress.set_remaining(left as u64);
            progress.explain_wait("waiting for the data to move. The drain continues if you interrupt this command.");
        }
        Ok(self.output(left))
    }

    fn output(&self, left: usize) -> Output {
        let (id, moved) = (self.id, self.copies.saturating_sub(left));
        let text = match left {
            0 if moved == 0 => format!("{id} is empty; `ashlar osd remove {}` removes it from the cluster", id.0),
            0 => format!(
                "{id} is empty: {} moved to other OSDs; `ashlar osd remove {}` removes it from the cluster",
                count(moved, "copy", "copies"),
                id.0
            ),
            _ => format!(
                "{id} continues to drain in the background, {} left; `ashlar osd in {}` cancels the drain",
                count(left, "copy is", "copies are"),
                id.0
            ),
        };
        let seconds = self.begun.elapsed().as_secs_f64();
        let json = DrainJson { osd: id.0, empty: left == 0, copies_moved: moved, copies_left: left, seconds };
        Output::new(text, json)
    }
}

#[derive(Serialize)]
struct ReplacementJson {
    osd: u32,
    with: u32,
    copies: usize,
}

#[derive(Serialize)]
struct DrainJson {
    osd: u32,
    empty: bool,
    copies_moved: usize,
    copies_left: usize,
    seconds: f64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_says_whether_copies_are_left() {
        let drain = Drain { id: OsdId(3), copies: 8, copy_bytes: 1 << 30, begun: Instant::now() };
        assert!(drain.output(1).human.contains("1 copy is left"));
        assert_eq!(drain.output(0).json["empty"], true);
    }
}
