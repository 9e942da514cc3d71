//! A health report as text, for `ashlar health` and `ashlar status`.

use crate::commands::layout::plan::count;
use crate::commands::time::utc;
use crate::output::{columns, wrap};
use crate::{names, style};
use ashlar_display::text::printable;
use ashlar_health::{Code, PoolHealth, PoolState, Problem, Report, Severity, runbook_url};
use std::fmt::Write as _;

/// Per problem; `--json` has all of them.
const SYMPTOMS_SHOWN: usize = 12;

/// "healthy", or the number of problems in the colour of the worst one.
pub fn verdict(report: &Report) -> String {
    let text = if report.healthy { "healthy".to_owned() } else { count(report.problems.len(), "problem", "problems") };
    paint(report.severity, &text)
}

pub fn report(report: &Report, manual: Option<&str>) -> String {
    let details = problems(report, manual);
    match (report.healthy, report.muted.len()) {
        (false, _) => details.trim_start().to_owned(),
        (true, 0) => verdict(report) + ": all OSDs and metadata nodes are up, and all data has full redundancy",
        (true, muted) => {
            format!("{}, apart from {}\n{details}", verdict(report), count(muted, "muted problem", "muted problems"))
        }
    }
}

/// One paragraph for each problem, with an empty line before it. `manual` is the URL at which the cluster serves that.
pub fn problems(report: &Report, manual: Option<&str>) -> String {
    report.problems.iter().chain(&report.muted).map(|problem| paragraph(problem, manual)).collect()
}

fn paragraph(problem: &Problem, manual: Option<&str>) -> String {
    let level = match problem.mute {
        Some(_) => format!("{:9}", "muted"),
        None => paint(problem.severity, &format!("{:9}", problem.severity.word())),
    };
    let mut text = format!("\n{level}  {}\n", style::heading(names::show(&printable(&problem.what))));
    let mut line = |name: &str, value: &str| {
        let (start, value) = (format!("  {name:7}  "), printable(value));
        // Only a terminal gets wrapped lines, so that `grep` finds whole sentences.
        let limit = columns();
        let is_literal = matches!(name, "check" | "next" | "manual");
        let _ =
            writeln!(text, "{}", if is_literal { start + &value } else { wrap(&start, &names::show(&value), limit) });
    };
    line("check", &label(problem.code, &problem.subject));
    if let Some(mute) = &problem.mute {
        let separator = if mute.reason.is_empty() { "" } else { ": " };
        line("until", &format!("{}{separator}{}", utc(mute.until), mute.reason));
        return text;
    }
    line("means", &problem.means);
    problem.pools.iter().for_each(|pool| line("affects", &impact(pool)));
    for symptom in problem.symptoms.iter().take(SYMPTOMS_SHOWN) {
        line("symptom", &symptom.what);
        if symptom.severity == Severity::Error && symptom.means != problem.means {
            line("", &format!("{}; {}", symptom.means, symptom.what_to_do));
        }
    }
    if problem.symptoms.len() > SYMPTOMS_SHOWN {
        line("", &format!("and {} more", problem.symptoms.len() - SYMPTOMS_SHOWN));
    }
    line("do", &problem.what_to_do);
    if let Some(command) = problem.command.as_ref().filter(|command| !problem.what_to_do.contains(command.as_str())) {
        line("next", command);
    }
    if let Some(manual) = manual {
        line("manual", &runbook_url(manual, problem.code.name()));
    }
    text
}

fn impact(pool: &PoolHealth) -> String {
    let names = pool.volume_names.join(", ");
    let volumes = match pool.volumes.map(|all| (all, all.saturating_sub(pool.volume_names.len() as u64))) {
        None => String::new(),
        Some((0, _)) => "; no volumes".to_owned(),
        Some((1, 0)) => format!("; volume {names}"),
        Some((_, 0)) => format!("; volumes {names}"),
        Some((_, more)) => format!("; volumes {names} and {more} more"),
    };
    let data = match pool.failures_to_spare {
        0 => "no redundancy is left".to_owned(),
        spare => format!("its data survives {}", count(spare as usize, "more failure", "more failures")),
    };
    let state = match pool.state {
        PoolState::Unavailable => "reads and writes are blocked".to_owned(),
        PoolState::ReadOnly => format!("writes are blocked, and {data}"),
        _ if pool.failures_to_spare > 0 && pool.failures_to_spare_for_writes == 0 => {
            format!("{data}, but the next one can block writes")
        }
        _ => data,
    };
    format!("pool {} ({}{volumes}): {state}", pool.name, pool.redundancy)
}

/// The arguments with which `ashlar health mute` selects a problem.
pub fn label(code: Code, subject: &str) -> String {
    if subject.is_empty() { code.to_string() } else { format!("{code} {}", printable(subject)) }
}

fn paint(severity: Severity, text: &str) -> String {
    match severity {
        Severity::Ok => style::good(text),
        Severity::Warning => style::warning(text),
        Severity::Error => style::bad(text),
    }
}
