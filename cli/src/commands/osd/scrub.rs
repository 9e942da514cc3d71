//! `ashlar scrub`: asks for a comparison of all copies, waits for it, says what it found. The wish lives in the metadata service, so
//! the command may end, and OSDs and metadata nodes may restart, while it goes on.

use crate::args::ScrubArgs;
use crate::commands::pool::growth;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use crate::transfer::{Progress, Unit};
use ashlar_health::scrubs::{self, ScrubAge, ScrubSummary};
use ashlar_health::text::name_some;
use ashlar_types::control::ControlRequest;
use ashlar_types::scrub::{PgScrub, ScrubReport};
use ashlar_types::view::ClusterView;
use ashlar_types::{PgId, rounded_duration};
use serde::Serialize;
use std::time::{Duration, Instant};

/// How often the view is looked at.
const LOOK: Duration = Duration::from_millis(100);

pub async fn run(control: &Control, args: &ScrubArgs) -> Result<Output, CliError> {
    let target = args.target();
    if args.cancel {
        let (_, pgs) = control.scrub(ControlRequest::ScrubCancel { target }).await?;
        let text = format!("scrubs of {} placement groups cancelled", pgs.len());
        return Ok(Output::new(text, WithdrawnJson { withdrawn: pgs.len() }));
    }
    let begin = Instant::now();
    let before = control.view().await?;
    let (number, pgs) = control.scrub(ControlRequest::ScrubStart { target, deep: args.deep }).await?;
    if !args.wait {
        let text =
            format!("scrub {number} of {} placement groups requested; `ashlar status` shows the progress", pgs.len());
        return Ok(Output::new(text, RequestedJson { number, deep: args.deep, pgs: pgs.len() }));
    }
    let outcome = wait(control, number, &pgs, &before).await?;
    Ok(outcome.output(number, args.deep, begin.elapsed()))
}

#[derive(Debug, Default)]
struct Outcome {
    reports: Vec<(PgId, ScrubReport)>,
    withdrawn: Vec<PgId>,
    /// PGs of which not all members were compared.
    degraded: Vec<PgId>,
}

async fn wait(control: &Control, number: u64, pgs: &[PgId], before: &ClusterView) -> Result<Outcome, CliError> {
    let mut view = control.view().await?;
    let unit = Unit::Items { plural: "PGs", bytes_each: 0 };
    let mut progress = Progress::starting_at("scrubbing".to_owned(), unit, 0, pgs.len() as u64);
    let mut was_blocked = false;
    loop {
        let pgs = growth::with_children(before, &view, pgs);
        let (outcome, waiting) = look(&view, number, &pgs);
        progress.set_remaining(waiting.len() as u64);
        let blocked = Vec::from_iter(waiting.iter().copied().filter(|pg| scrubs::is_blocked(&view, *pg)));
        if !blocked.is_empty() && !was_blocked {
            let names = name_some(blocked.iter().copied());
            progress.note(&format!(
                "waiting for {names}: a PG is scrubbed once it has a primary and has finished recovery, even if you \
                 interrupt this command"
            ));
        }
        was_blocked = !blocked.is_empty();
        if waiting.is_empty() {
            return Ok(outcome);
        }
        tokio::time::sleep(LOOK).await;
        let newer = control.view_since(view.revision).await?;
        view.apply(newer);
    }
}

/// What is known of the scrub, and the PGs that are not done.
fn look(view: &ClusterView, number: u64, pgs: &[PgId]) -> (Outcome, Vec<PgId>) {
    let (mut outcome, mut waiting) = (Outcome::default(), Vec::new());
    for pg in pgs {
        let scrub = view.scrubs.get(pg).copied().unwrap_or_default();
        match (scrub.last, scrub.wish) {
            (Some(report), _) if report.number >= number => {
                let members = view.pgs.get(pg).map_or(0, |config| config.members.len());
                if usize::from(report.copies) < members {
                    outcome.degraded.push(*pg);
                }
                outcome.reports.push((*pg, report));
            }
            (_, Some(_)) => waiting.push(*pg),
            (_, None) => outcome.withdrawn.push(*pg),
        }
    }
    (outcome, waiting)
}

impl Outcome {
    fn sum(&self, of: impl Fn(&ScrubReport) -> u64) -> u64 {
        self.reports.iter().map(|(_, report)| of(report)).sum()
    }

    fn output(&self, number: u64, deep: bool, took: Duration) -> Output {
        let chunks = self.sum(|r| r.chunks);
        let mismatches = self.sum(|r| r.mismatches);
        let (bad, repaired) = (self.sum(|r| r.bad_blocks), self.sum(|r| r.repaired_blocks));
        let left = self.sum(ScrubReport::unrepaired_blocks);
        let inconsistent: Vec<PgId> = self.reports.iter().filter(|(_, r)| !r.is_clean()).map(|(pg, _)| *pg).collect();
        let kind = if deep { "deep scrub" } else { "scrub" };
        let mut text = format!(
            "{kind} of {} placement groups: {chunks} chunks compared, {mismatches} differ; {bad} damaged blocks found, {repaired} repaired",
            self.reports.len()
        );
        if !self.degraded.is_empty() {
            let names = name_some(self.degraded.iter().copied());
            text.push_str(&format!("\nsome members were down and were not compared in {names}"));
        }
        let json = ResultJson {
            number,
            deep,
            pgs: self.reports.len() + self.withdrawn.len(),
            done: self.reports.len(),
            withdrawn: self.withdrawn.len(),
            seconds: took.as_secs_f64(),
            chunks,
            mismatches,
            bad_blocks: bad,
            repaired_blocks: repaired,
            unrepaired_blocks: left,
            inconsistent_pgs: inconsistent.iter().map(PgId::to_string).collect(),
            degraded_pgs: self.degraded.iter().map(PgId::to_string).collect(),
        };
        let failure = if !inconsistent.is_empty() {
            let names = name_some(inconsistent.into_iter());
            Some(format!("inconsistencies are left in {names}; `ashlar status` says what to do"))
        } else if !self.withdrawn.is_empty() {
            Some(format!("the scrub of {} placement groups was cancelled", self.withdrawn.len()))
        } else {
            None
        };
        Output::new(text, json).failed(failure)
    }
}

/// One line for `status`.
pub fn summary(view: &ClusterView, now: u64) -> String {
    let ScrubSummary { pgs, to_go, deep_to_go, light, deep, .. } = scrubs::summarize(view, view.pgs.keys().copied());
    if pgs == 0 {
        return "nothing to scrub".to_owned();
    }
    let oldest = |age: ScrubAge| match (age.never, age.oldest_at) {
        (_, None) => "none yet".to_owned(),
        (0, Some(at)) => format!("the oldest {} ago", rounded_duration(now.saturating_sub(at))),
        (never, _) => format!("{never} PGs never scrubbed"),
    };
    let progress = if to_go > 0 { format!("{to_go} of {pgs} PGs to go ({deep_to_go} deep); ") } else { String::new() };
    format!("{progress}{}; deep: {}", oldest(light), oldest(deep))
}

pub fn scrubs_json(view: &ClusterView) -> ScrubsJson {
    let report = |r: &ScrubReport| ReportJson {
        number: r.number,
        deep: r.deep,
        ended_at: r.ended_at,
        copies: r.copies,
        chunks: r.chunks,
        mismatches: r.mismatches,
        bad_blocks: r.bad_blocks,
        repaired_blocks: r.repaired_blocks,
    };
    let of_pg = |(pg, scrub): (&PgId, &PgScrub)| PgScrubJson {
        pg: pg.to_string(),
        wish: scrub.wish.map(|wish| RequestJson { number: wish.number, deep: wish.deep }),
        last: scrub.last.as_ref().map(report),
        last_deep: scrub.last_deep.as_ref().map(report),
    };
    let sum = |of: &dyn Fn(&PgScrub) -> u64| view.scrubs.values().map(of).sum::<u64>();
    ScrubsJson {
        to_go: view.scrubs.values().filter(|scrub| scrub.wish.is_some()).count(),
        mismatches: sum(&PgScrub::mismatches),
        unrepaired_blocks: sum(&PgScrub::unrepaired_blocks),
        pgs: view.scrubs.iter().map(of_pg).collect(),
    }
}

#[derive(Serialize)]
struct WithdrawnJson {
    withdrawn: usize,
}

#[derive(Serialize)]
struct RequestedJson {
    number: u64,
    deep: bool,
    pgs: usize,
}

#[derive(Serialize)]
struct ResultJson {
    number: u64,
    deep: bool,
    pgs: usize,
    done: usize,
    withdrawn: usize,
    seconds: f64,
    chunks: u64,
    mismatches: u64,
    bad_blocks: u64,
    repaired_blocks: u64,
    unrepaired_blocks: u64,
    inconsistent_pgs: Vec<String>,
    degraded_pgs: Vec<String>,
}

#[derive(Serialize)]
struct ReportJson {
    number: u64,
    deep: bool,
    ended_at: u64,
    copies: u8,
    chunks: u64,
    mismatches: u64,
    bad_blocks: u64,
    repaired_blocks: u64,
}

#[derive(Serialize)]
struct PgScrubJson {
    pg: String,
    wish: Option<RequestJson>,
    last: Option<ReportJson>,
    last_deep: Option<ReportJson>,
}

#[derive(Serialize)]
struct RequestJson {
    number: u64,
    deep: bool,
}

#[derive(Serialize)]
pub struct ScrubsJson {
    to_go: usize,
    mismatches: u64,
    unrepaired_blocks: u64,
    pgs: Vec<PgScrubJson>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::scrub::ScrubWish;
    use ashlar_types::{BootId, Epoch, OsdId, PoolId};

    const PG: PgId = PgId { pool: PoolId(1), index: 0 };

    fn report(number: u64, mismatches: u64) -> ScrubReport {
        let (bad_blocks, repaired_blocks) = (2, 2);
        ScrubReport { number, deep: true, ended_at: 100, copies: 2, chunks: 5, mismatches, bad_blocks, repaired_blocks }
    }

    fn view(scrub: PgScrub) -> ClusterView {
        let mut view = ClusterView::default();
        let members = vec![OsdId(1), OsdId(2), OsdId(3)];
        let config = ashlar_types::view::PgConfig {
            pg: PG,
            epoch: Epoch(1),
            in_sync: members.clone(),
            members,
            primary: Some(OsdId(1)),
            primary_boot: BootId(1),
            min_size: 2,
        };
        view.pgs.insert(PG, config);
        view.scrubs.insert(PG, scrub);
        view
    }

    #[test]
    fn a_pg_is_done_waited_for_or_withdrawn() {
        let wish = Some(ScrubWish { number: 7, deep: false });
        let done = PgScrub { wish: None, last: Some(report(7, 0)), last_deep: None };
        let (outcome, waiting) = look(&view(done), 7, &[PG]);
        assert_eq!((outcome.reports.len(), outcome.degraded, waiting), (1, vec![PG], vec![]));
        let older = PgScrub { wish, last: Some(report(6, 0)), last_deep: None };
        assert_eq!(look(&view(older), 7, &[PG]).1, [PG]);
        let replaced = PgScrub { wish: Some(ScrubWish { number: 9, deep: true }), ..older };
        assert_eq!(look(&view(replaced), 7, &[PG]).1, [PG]);
        let (outcome, waiting) = look(&view(PgScrub { wish: None, ..older }), 7, &[PG]);
        assert_eq!((outcome.withdrawn, waiting), (vec![PG], vec![]));
    }

    #[test]
    fn what_is_left_makes_the_command_fail() {
        let outcome = |mismatches| Outcome { reports: vec![(PG, report(7, mismatches))], ..Outcome::default() };
        let good = outcome(0).output(7, true, Duration::ZERO);
        assert!(good.failure.is_none() && good.human.contains("2 damaged blocks found, 2 repaired"), "{good:?}");
        let bad = outcome(3).output(7, true, Duration::ZERO);
        assert!(bad.failure.is_some_and(|text| text.contains("pg.1.0")));
        let withdrawn = Outcome { withdrawn: vec![PG], ..Outcome::default() };
        assert!(withdrawn.output(7, true, Duration::ZERO).failure.is_some());
    }

    #[test]
    fn status_tells_what_is_to_go_and_how_old_the_last_ones_are() {
        let fresh = PgScrub { wish: None, last: Some(report(1, 0)), last_deep: None };
        assert_eq!(summary(&view(fresh), 160), "the oldest 60 seconds ago; deep: none yet");
        let wished = PgScrub { wish: Some(ScrubWish { number: 2, deep: true }), ..PgScrub::default() };
        assert_eq!(summary(&view(wished), 0), "1 of 1 PGs to go (1 deep); none yet; deep: none yet");
    }
}
