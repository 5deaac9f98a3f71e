//! Tables of plain text, and what stands in their cells.

use std::io::IsTerminal;

use rustix::termios::tcgetwinsize;

/// A column: its head, and the side to which its cells are aligned.
#[derive(Clone, Copy, Debug)]
pub enum Column {
    /// Words.
    Left(&'static str),
    /// Numbers.
    Right(&'static str),
}

impl Column {
    fn head(self) -> &'static str {
        match self {
            Column::Left(head) | Column::Right(head) => head,
        }
    }
}

/// The columns of the terminal that standard output is; `None` if it is none.
pub fn terminal_width() -> Option<usize> {
    let size = std::io::stdout().is_terminal().then(|| tcgetwinsize(std::io::stdout()))?;
    // Some terminals do not know it.
    size.ok().map(|size| size.ws_col.into()).filter(|width| *width > 0)
}

/// As [`table()`], in lines of at most `width` characters if that can be had: one after the other,
/// the columns in `least` are left out until it fits.
pub fn fitting_table(
    columns: &[Column],
    rows: &[Vec<String>],
    least: &[&str],
    width: Option<usize>,
) -> String {
    let (mut columns, mut rows) = (columns.to_vec(), rows.to_vec());
    let mut least = least.iter();
    loop {
        let page = table(&columns, &rows);
        let widest = page.lines().map(|line| line.chars().count()).max().unwrap_or(0);
        if width.is_none_or(|width| widest <= width) {
            return page;
        }
        let Some(name) = least.next() else { return page };
        if let Some(at) = columns.iter().position(|column| column.head() == *name) {
            columns.remove(at);
            rows.iter_mut().for_each(|row| _ = row.remove(at));
        }
    }
}

/// The columns with these rows below them, two blanks apart. Each row has a cell for each column.
pub fn table(columns: &[Column], rows: &[Vec<String>]) -> String {
    let heads = columns.iter().map(|column| column.head().to_string());
    let lines: Vec<Vec<String>> = std::iter::once(heads.collect()).chain(rows.to_vec()).collect();
    let width_of = |at: usize| lines.iter().map(|cells| cells[at].chars().count()).max();
    let widths: Vec<usize> = (0..columns.len()).map(|at| width_of(at).unwrap_or(0)).collect();
    let mut page = String::new();
    for cells in &lines {
        let cells =
            cells.iter().zip(&widths).zip(columns).map(|((cell, &width), column)| match column {
                Column::Left(_) => format!("{cell:<width$}"),
                Column::Right(_) => format!("{cell:>width$}"),
            });
        page.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        page.push('\n');
    }
    page
}

/// A time in its greatest units, such as `2d 3h`.
pub fn span(ms: u64) -> String {
    let seconds = ms / 1000;
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    match () {
        () if (1..1000).contains(&ms) => format!("{ms}ms"),
        () if seconds < 10 && ms % 1000 >= 100 => format!("{seconds}.{}s", ms % 1000 / 100),
        () if seconds < 60 => format!("{seconds}s"),
        () if minutes < 60 => format!("{minutes}m {}s", seconds % 60),
        () if hours < 24 => format!("{hours}h {}m", minutes % 60),
        () => format!("{days}d {}h", hours % 24),
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::size;

    use super::*;

    #[test]
    fn times_and_sizes_have_fitting_units() {
        let times = [0, 7, 1050, 2300, 59_999, 61_000, 7_260_000, 183_600_000].map(span);
        assert_eq!(times, ["0s", "7ms", "1s", "2.3s", "59s", "1m 1s", "2h 1m", "2d 3h"]);
        assert_eq!(
            [1023, 1536, 32 << 20, 5 << 30].map(size),
            ["1023b", "1.5kb", "32.0mb", "5.0gb"]
        );
    }

    #[test]
    fn a_narrow_terminal_has_the_columns_that_matter() {
        let columns = [Column::Right("id"), Column::Left("address"), Column::Left("version")];
        let rows = [vec!["1".into(), "node1:5000".into(), "0.1.0".into()]];
        let page = |width| fitting_table(&columns, &rows, &["version", "address"], width);
        let wide = "id  address     version\n 1  node1:5000  0.1.0\n";
        assert_eq!((page(None), page(Some(23))), (wide.into(), wide.into()));
        assert_eq!(page(Some(22)), "id  address\n 1  node1:5000\n");
        assert_eq!(page(Some(1)), "id\n 1\n");
    }

    #[test]
    fn words_begin_and_numbers_end_below_each_other() {
        let rows =
            [("é", "10"), ("longer", "9")].map(|(word, number)| vec![word.into(), number.into()]);
        let page = table(&[Column::Left("name"), Column::Right("n")], &rows);
        assert_eq!(page, "name     n\né       10\nlonger   9\n");
    }
}
