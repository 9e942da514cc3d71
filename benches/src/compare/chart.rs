//! The rate ratios as an SVG bar chart.
//!
//! The chart has its own background: an embedded image sees the browser's colour scheme, which need not be the page's.

use super::results::{Ratio, System};

const WIDTH: f64 = 720.0;
const PLOT_LEFT: f64 = 230.0;
const PLOT_WIDTH: f64 = 420.0;
const PLOT_TOP: f64 = 64.0;
const LINE_HEIGHT: f64 = 22.0;
const GROUP_GAP: f64 = 12.0;
const STYLE: &str = "\
text{font-family:sans-serif;font-size:13px;fill:#1f2328}.bold{font-weight:bold}.middle{text-anchor:middle}
.page{fill:#fff;stroke:#d1d9e0}.grid{stroke:#d1d9e0}.mark{stroke:#1f2328}.ahead{fill:#54a0f0}.behind{fill:#e8933a}
@media(prefers-color-scheme:dark){text{fill:#e6edf3}.page{fill:#0d1117;stroke:#3d444d}.grid{stroke:#3d444d}
.mark{stroke:#e6edf3}.ahead{fill:#1f6feb}.behind{fill:#bd561d}}";

/// Draws the ratios against the first system in the list.
pub fn svg(ratios: &[Ratio]) -> String {
    let ratios = ratios.chunk_by(|a, b| a.against == b.against).next().unwrap_or_default();
    let title = match ratios.first().map(|ratio| ratio.against) {
        Some(System::Vitastor) => "Ashlar's rate ÷ the rate of Vitastor's library over TCP",
        _ => "Ashlar's rate ÷ the baseline's rate",
    };
    let (step, steps) = axis(ratios.iter().map(|ratio| ratio.rate_range.1).fold(1.0, f64::max));
    let x = |ratio: f64| (PLOT_LEFT + ratio / (step * f64::from(steps)) * PLOT_WIDTH).round();
    let mut bars = Vec::new();
    let mut y = PLOT_TOP;
    for group in ratios.chunk_by(|a, b| a.row == b.row) {
        bars.push(text(16.0, y + 16.0, "bold", group[0].row.label()));
        for ratio in group {
            let class = if ratio.rate >= 1.0 { "ahead" } else { "behind" };
            let (top, width) = (y + 3.0, x(ratio.rate) - PLOT_LEFT);
            let (low, high) = (x(ratio.rate_range.0), x(ratio.rate_range.1));
            bars.extend([
                text(112.0, y + 16.0, "job", ratio.job.kind().name),
                format!(r#"<rect class="{class}" x="{PLOT_LEFT}" y="{top}" width="{width}" height="16"/>"#),
                format!(r#"<path class="mark" d="M{low} {}v8m0 -4H{high}m0 -4v8"/>"#, top + 4.0),
                text(PLOT_LEFT + PLOT_WIDTH + 14.0, y + 16.0, "bold", &format!("{:.2}", ratio.rate)),
            ]);
            y += LINE_HEIGHT;
        }
        y += GROUP_GAP;
    }
    let height = y + 30.0;
    let mut parts = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" role="img" width="{WIDTH}" viewBox="0 0 {WIDTH} {height}">"#
        ),
        format!("<title>{title}</title>\n<style>{STYLE}</style>"),
        format!(r#"<rect class="page" width="{WIDTH}" height="{height}" rx="6"/>"#),
        text(16.0, 26.0, "bold", title),
        text(16.0, 46.0, "note", "Above 1, Ashlar is faster. Bars compare medians; whiskers span the rounds."),
    ];
    for tick in (0..=steps).map(|index| f64::from(index) * step) {
        parts.push(format!(r#"<path class="grid" d="M{} {PLOT_TOP}V{y}"/>"#, x(tick)));
        parts.push(text(x(tick), y + 16.0, "middle", &tick.to_string()));
    }
    parts.extend(bars);
    parts.push(format!(r#"<path class="mark" stroke-dasharray="4 3" d="M{} {PLOT_TOP}V{y}"/>"#, x(1.0)));
    parts.join("\n") + "\n</svg>\n"
}

/// The distance between ticks, and the number of them (at most eight) that reaches `highest`.
fn axis(highest: f64) -> (f64, u32) {
    let step = (highest / 8.0).log2().ceil().exp2().max(0.25);
    (step, (highest / step).ceil() as u32)
}

fn text(x: f64, y: f64, class: &str, content: &str) -> String {
    format!(r#"<text class="{class}" x="{x}" y="{y}">{content}</text>"#)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::{Row, Workload};

    #[test]
    fn the_axis_reaches_the_highest_ratio_with_few_ticks() {
        assert_eq!([1.0, 2.1, 4.0, 50.0].map(axis), [(0.25, 4), (0.5, 5), (0.5, 8), (8.0, 7)]);
    }

    #[test]
    fn bars_start_at_zero_and_show_one_system() {
        let ratio = |against, rate| {
            let (row, job) = (Row::Nbd, Workload::ReadQd1);
            Ratio { row, job, against, rate, rate_range: (rate, rate), p99: 1.0, machine_cpu: 1.0 }
        };
        let svg = svg(&[ratio(System::Vitastor, 2.0), ratio(System::Vitastor, 0.5), ratio(System::Baseline(0), 9.0)]);
        let has_bar = |class, width: f64| {
            svg.lines().any(|line| line.contains(class) && line.contains(&format!("width=\"{width}\"")))
        };
        assert!(has_bar("ahead", PLOT_WIDTH) && has_bar("behind", PLOT_WIDTH / 4.0), "{svg}");
        assert!(svg.contains("Vitastor") && !svg.contains("9.00"), "{svg}");
    }
}
