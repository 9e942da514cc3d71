//! Progress bars on standard error. Nothing is drawn unless standard error is a terminal.

use crate::{output, style};
use ashlar_deploy::progress::EXPLAIN_AFTER;
use ashlar_types::format_bytes;
use indicatif::{HumanDuration, ProgressBar, ProgressState, ProgressStyle};
use std::fmt::Write;
use std::time::Duration;

const REDRAW: Duration = Duration::from_millis(200);

/// What a bar counts.
#[derive(Clone, Copy, Debug)]
pub enum Unit {
    Bytes,
    /// The rate is shown in bytes unless `bytes_each` is 0.
    Items {
        plural: &'static str,
        bytes_each: u64,
    },
}

/// A bar with the rate and the time left, or a spinner while the total is 0. Dropping it erases it.
#[derive(Debug)]
pub struct Progress {
    bar: ProgressBar,
    unit: Unit,
    is_explained: bool,
}

impl Progress {
    /// Starts a bar that counts bytes. `label` names the operation, such as "importing vm-1".
    pub fn new(label: String, total: u64) -> Progress {
        Progress::starting_at(label, Unit::Bytes, 0, total)
    }

    pub fn starting_at(label: String, unit: Unit, done: u64, total: u64) -> Progress {
        let bar = ProgressBar::new(total).with_style(unit.style(total)).with_prefix(label).with_position(done);
        // Work that was done earlier must not count towards the rate.
        bar.tick();
        bar.reset_eta();
        if !bar.is_hidden() {
            bar.enable_steady_tick(REDRAW);
        }
        Progress { bar, unit, is_explained: false }
    }

    pub fn add(&self, amount: u64) {
        self.bar.inc(amount);
    }

    /// Sets the remaining amount. If that has grown, so does the total, and finished work stays counted.
    pub fn set_remaining(&mut self, remaining: u64) {
        let done = self.bar.position().max(self.bar.length().unwrap_or(0).saturating_sub(remaining));
        self.set(done, done.saturating_add(remaining));
    }

    pub fn set(&mut self, done: u64, total: u64) {
        if self.bar.length() != Some(total) {
            self.bar.set_length(total);
            self.bar.set_style(self.unit.style(total));
        }
        self.bar.set_position(done);
    }

    /// Prints a warning above the bar. Unlike the bar, it also goes into a pipe.
    pub fn note(&self, text: &str) {
        self.bar.suspend(|| output::note(text));
    }

    /// Like [`ashlar_deploy::progress::explain_wait`], for each round of a loop that draws this bar.
    pub fn explain_wait(&mut self, text: &str) {
        if !self.is_explained && self.elapsed() >= EXPLAIN_AFTER {
            self.is_explained = true;
            self.note(text);
        }
    }

    pub fn elapsed(&self) -> Duration {
        self.bar.elapsed()
    }

    /// Erases the bar.
    pub fn end(&mut self) {
        self.bar.finish_and_clear();
    }
}

impl Unit {
    fn style(self, total: u64) -> ProgressStyle {
        let template = match total {
            0 => "{prefix} {spinner} {figures}",
            _ if style::stderr_has_colour() => "{prefix} [{wide_bar:.cyan}] {percent:>3}% {figures:44}",
            _ => "{prefix} [{wide_bar}] {percent:>3}% {figures:44}",
        };
        let figures = move |state: &ProgressState, out: &mut dyn Write| {
            let _ = out.write_str(&self.figures(state.pos(), total, self.rate(state)));
        };
        let style = ProgressStyle::with_template(template).expect("the templates are valid");
        style.progress_chars("=> ").tick_chars("|/-\\ ").with_key("figures", figures)
    }

    fn rate(self, state: &ProgressState) -> f64 {
        match self {
            Unit::Bytes => state.per_sec(),
            // Items can finish minutes apart, and the moving average forgets after seconds.
            Unit::Items { .. } => state.pos() as f64 / state.elapsed().as_secs_f64(),
        }
    }

    fn figures(self, done: u64, total: u64, per_second: f64) -> String {
        let byte_rate = |each: u64| format!("{}/s", format_bytes((per_second * each as f64) as u64));
        let mut text = match self {
            Unit::Bytes if total == 0 && done == 0 => String::new(),
            Unit::Bytes if total == 0 => format_bytes(done),
            Unit::Bytes => format!("{}/{}", format_bytes(done), format_bytes(total)),
            Unit::Items { plural, .. } => format!("{done}/{total} {plural}"),
        };
        let rate = match self {
            _ if !per_second.is_normal() => return text,
            // The moving average of a stalled transfer never quite reaches zero.
            Unit::Bytes if per_second < 1024.0 => return text,
            Unit::Bytes => byte_rate(1),
            Unit::Items { bytes_each: 0, .. } => format!("{:.1}/min", per_second * 60.0),
            Unit::Items { bytes_each, .. } => byte_rate(bytes_each),
        };
        let _ = write!(text, ", {rate}");
        if done < total {
            let seconds = ((total - done) as f64 / per_second).ceil() as u64;
            let _ = write!(text, ", {:#} left", HumanDuration(Duration::from_secs(seconds)));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_and_the_time_left_appear_once_they_are_known() {
        let copies = Unit::Items { plural: "copies", bytes_each: 1 << 30 };
        assert_eq!(copies.figures(0, 8, 0.0), "0/8 copies");
        assert_eq!(copies.figures(4, 8, 0.5), "4/8 copies, 512MiB/s, 8s left");
        assert_eq!(Unit::Items { plural: "PGs", bytes_each: 0 }.figures(2, 32, 0.25), "2/32 PGs, 15.0/min, 2m left");
        assert_eq!(Unit::Bytes.figures(1 << 20, 4 << 20, 1_048_576.0), "1MiB/4MiB, 1MiB/s, 3s left");
        assert_eq!(Unit::Bytes.figures(1 << 20, 0, 2048.0), "1MiB, 2KiB/s");
        for stalled in [0.0, 1e-30, f64::NAN, f64::INFINITY] {
            assert_eq!(Unit::Bytes.figures(1 << 20, 4 << 20, stalled), "1MiB/4MiB");
        }
    }

    #[test]
    fn work_that_appears_later_extends_the_total() {
        let mut progress = Progress::new("wiping".to_owned(), 0);
        for (remaining, done, total) in [(10, 0, 10), (6, 4, 10), (16, 4, 20), (0, 20, 20)] {
            progress.set_remaining(remaining);
            assert_eq!((progress.bar.position(), progress.bar.length()), (done, Some(total)));
        }
    }
}
