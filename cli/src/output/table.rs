//! Tables that fit into 120 columns at a terminal, without cutting any value.
//!
//! A table that is too wide first loses its empty columns. Then its last column wraps, and then the columns that take
//! the most room for the fewest values move to a line below each row.

use super::is_raw;
use crate::names;
use crate::style::{self, width};
use ashlar_display::text::printable;
use std::io::IsTerminal as _;

const COLUMNS: usize = 120;
const COLUMNS_MIN: usize = 80;
const GAP: usize = 2;
const DETAIL_INDENT: usize = 4;
/// The room that the first and the last column keep before others move below the row.
const EDGE_COLUMNS_MIN: usize = 44;

/// The width that output has to fit. A pipe has none, because `grep` and `awk` need each row whole and on one line.
pub fn columns() -> usize {
    let asked = std::env::var("ASHLAR_COLUMNS").ok().and_then(|text| text.parse().ok());
    let limit = asked.or_else(|| std::io::stdout().is_terminal().then_some(COLUMNS));
    limit.filter(|_| !is_raw()).map_or(usize::MAX, |limit| limit.max(COLUMNS_MIN))
}

#[derive(Debug)]
pub struct Table {
    rows: Vec<Vec<String>>,
}

struct Column {
    index: usize,
    width: usize,
    /// The width that it can do with.
    least: usize,
    /// The number of rows that have a value.
    filled: usize,
}

impl Table {
    pub fn new(head: &[&str]) -> Table {
        Table { rows: vec![head.iter().map(|s| (*s).to_owned()).collect()] }
    }

    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let needs_escapes = |cell: &str| cell.contains(char::is_control) && !style::is_painted(cell);
        let mut row: Vec<_> =
            cells.into_iter().map(|it| if needs_escapes(&it) { printable(&it) } else { it }).collect();
        row.resize(self.rows[0].len(), String::new());
        self.rows.push(row);
    }

    pub fn render(&self) -> String {
        self.render_within(columns())
    }

    pub fn render_within(&self, limit: usize) -> String {
        // All cells at once, so that their names take one lookup.
        let named = names::show(&self.rows.iter().flatten().map(String::as_str).collect::<Vec<_>>().join("\n"));
        let cells: Vec<&str> = named.split('\n').collect();
        let rows: Vec<&[&str]> = cells.chunks(self.rows[0].len()).collect();
        let columns = layout(&rows, limit);
        let moved: Vec<_> = (0..rows[0].len()).filter(|index| columns.iter().all(|it| it.index != *index)).collect();
        let mut lines = vec![style::heading(line(rows[0], &columns, limit))];
        for row in &rows[1..] {
            lines.push(line(row, &columns, limit));
            let details = moved.iter().filter(|index| has_value(row[**index]));
            let details: Vec<_> = details.map(|&at| format!("{}: {}", rows[0][at].to_lowercase(), row[at])).collect();
            if !details.is_empty() {
                lines.push(wrap(&" ".repeat(DETAIL_INDENT), &details.join("; "), limit));
            }
        }
        lines.join("\n") + "\n"
    }
}

fn has_value(cell: &str) -> bool {
    !matches!(cell, "" | "-")
}

fn layout(rows: &[&[&str]], limit: usize) -> Vec<Column> {
    let measure = |index: usize| {
        let widest = rows.iter().map(|row| width(row[index])).max().unwrap_or(0);
        let filled = rows[1..].iter().filter(|row| has_value(row[index])).count();
        let has_long_word = |cell: &str| cell.split([' ', ',']).any(|word| width(word) > EDGE_COLUMNS_MIN);
        let wraps_well = || 2 * rows.iter().filter(|row| has_long_word(row[index])).count() <= filled;
        let can_shrink = index == 0 || (index + 1 == rows[0].len() && wraps_well());
        let least = if can_shrink { EDGE_COLUMNS_MIN } else { widest };
        Column { index, width: widest, least: least.min(widest), filled }
    };
    let mut columns: Vec<Column> = (0..rows[0].len()).map(measure).collect();
    let total = |all: &[Column], of: fn(&Column) -> usize| all.iter().map(|it| of(it) + GAP).sum::<usize>() - GAP;
    if total(&columns, |it| it.width) > limit {
        columns.retain(|it| it.index == 0 || it.filled > 0);
    }
    // People look for a row by its volume, so that column moves last.
    let cost = |it: &Column| (rows[0][it.index] != "VOLUME", it.least * rows.len() / it.filled);
    while total(&columns, |it| it.least) > limit
        && let Some(worst) = (1..columns.len()).max_by_key(|&at| cost(&columns[at]))
    {
        columns.remove(worst);
    }
    let spare = limit - total(&columns, |it| it.least);
    columns[0].width = columns[0].width.min(columns[0].least + spare);
    columns
}

fn line(row: &[&str], columns: &[Column], limit: usize) -> String {
    let (last, others) = columns.split_last().expect("the first column always stays");
    let (mut above, mut start) = (String::new(), String::new());
    for column in others {
        let mut cell = row[column.index];
        // Like `df`, give an overlong name a line of its own.
        if width(cell) > column.width {
            above = format!("{}\n", std::mem::take(&mut cell));
        }
        start.push_str(cell);
        start.push_str(&" ".repeat(column.width - width(cell) + GAP));
    }
    above + &wrap(&start, row[last.index], limit)
}

/// Appends `text` to `start` with a hanging indent. Lines break after spaces and commas, but not within backticks.
pub fn wrap(start: &str, text: &str, limit: usize) -> String {
    let indent = width(start);
    if indent + width(text) <= limit {
        return format!("{start}{text}").trim_end().to_owned();
    }
    // Indented text, such as a remedy of `doctor`, may be a command as a whole.
    let mut in_command = text.starts_with(' ') && !text.contains('`');
    let (mut lines, mut used) = (start.to_owned(), indent);
    let is_break = |c: char| {
        in_command ^= c == '`';
        !in_command && matches!(c, ' ' | ',')
    };
    for word in text.split_inclusive(is_break) {
        let needed = width(word.trim_end());
        if needed > 0 && used + needed > limit {
            // A word that is too long for the column starts further left.
            used = indent.min(limit.saturating_sub(needed));
            lines.truncate(lines.trim_end().len());
            lines.push_str(&format!("\n{:used$}", ""));
        }
        lines.push_str(word);
        used += width(word);
    }
    lines.trim_end().trim_start_matches('\n').to_owned()
}

#[cfg(test)]
mod tests {
    use super::{Table, wrap};

    #[test]
    fn colour_does_not_widen_a_column() {
        let mut table = Table::new(&["STATE", "ID"]);
        table.row(["\x1b[32mup\x1b[0m".to_owned(), "1".to_owned()]);
        assert_eq!(table.render(), "STATE  ID\n\x1b[32mup\x1b[0m     1\n");
    }

    #[test]
    fn columns_line_up() {
        let mut table = Table::new(&["NAME", "SIZE"]);
        table.row(["a-long-name".to_owned(), "1GiB".to_owned()]);
        table.row(["数据\n".to_owned(), "2GiB".to_owned()]);
        assert_eq!(table.render(), "NAME         SIZE\na-long-name  1GiB\n数据\\n       2GiB\n");
    }

    #[test]
    fn a_wide_column_moves_below_its_row_and_stays_whole() {
        let (mut table, long) = (Table::new(&["NAME", "OF", "EMPTY", "SIZE"]), "x".repeat(110));
        table.row(["a", &long, "-", "1GiB"].map(str::to_owned));
        table.row(["b", "-", "-", "2GiB"].map(str::to_owned));
        assert_eq!(table.render_within(120), format!("NAME  SIZE\na     1GiB\n    of: {long}\nb     2GiB\n"));
    }

    #[test]
    fn a_command_is_never_broken() {
        assert_eq!(wrap("do  ", "run `ashlar osd list` now", 20), "do  run\n   `ashlar osd list`\n    now");
    }
}
