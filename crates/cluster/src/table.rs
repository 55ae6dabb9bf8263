//! Tables, numbers and ages for people.

use std::fmt::Write;

/// Units of time with their milliseconds.
pub const TIME_UNITS: [(&str, i64); 4] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000)];

/// A table whose columns are as wide as their content. A title that begins with `>` aligns its
/// column to the right. Empty cells show `-`.
pub fn table<const N: usize>(
    titles: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let shown = |cell: String| if cell.is_empty() { "-".to_owned() } else { one_line(&cell) };
    let head = titles.map(|title| title.trim_start_matches('>').to_owned());
    let rows: Vec<_> = [head].into_iter().chain(rows).map(|row| row.map(shown)).collect();
    let widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| width(&row[at])).max().unwrap_or(0));
    let mut text = String::new();
    for row in rows {
        for (at, cell) in row.iter().enumerate() {
            let gap = " ".repeat(widths[at] - width(cell));
            let _ = if titles[at].starts_with('>') {
                write!(text, "{gap}{cell}  ")
            } else {
                write!(text, "{cell}{gap}  ")
            };
        }
        text.truncate(text.trim_end().len());
        text.push('\n');
    }
    text
}

fn width(text: &str) -> usize {
    unicode_width::UnicodeWidthStr::width(text)
}

/// Names with their values, one pair in each line. Empty values are left out.
pub fn facts<'a>(pairs: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty());
    pairs.map(|(name, value)| one_line(&format!("{name:<14}  {value}")) + "\n").collect()
}

/// Shows control characters, because names and messages come from strangers.
pub fn one_line(text: &str) -> String {
    let mut line = String::new();
    for letter in text.chars() {
        if letter.is_control() { line.extend(letter.escape_default()) } else { line.push(letter) }
    }
    line
}

/// `4,145`
pub fn number(value: i64) -> String {
    let mut text = value.unsigned_abs().to_string();
    for at in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(at, ',');
    }
    if value < 0 { format!("-{text}") } else { text }
}

/// `1 queue`, `4,145 messages`
pub fn counted(count: i64, noun: &str) -> String {
    format!("{} {noun}{}", number(count), if count == 1 { "" } else { "s" })
}

pub fn rate(per_second: f64) -> String {
    if per_second > 0.0 && per_second < 10.0 {
        format!("{per_second:.1}")
    } else {
        number(per_second.round() as i64)
    }
}

/// `512 B`, `1.2 MB`
pub fn bytes(mut count: f64) -> String {
    let mut units = ["B", "kB", "MB", "GB", "TB"].into_iter().peekable();
    let mut unit = units.next().unwrap_or_default();
    while let Some(larger) = units.next_if(|_| count >= 999.5) {
        (count, unit) = (count / 1000.0, larger);
    }
    let digits = usize::from(unit != "B" && count < 99.95);
    format!("{count:.digits$} {unit}")
}

/// `90s`, `5m`, `3d`
pub fn span(ms: i64) -> String {
    let (unit, size) =
        TIME_UNITS.into_iter().find(|(_, size)| ms >= 2 * size).unwrap_or(TIME_UNITS[3]);
    format!("{}{unit}", ms.max(0) / size)
}

/// `5m ago`; empty without a time.
pub fn age(at: Option<i64>) -> String {
    at.map(|at| span(crate::time::now().0.saturating_sub(at)) + " ago").unwrap_or_default()
}

pub fn joined(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_cells_stay_in_their_line() {
        let rows = [["订单".to_owned(), number(1_234_567)], ["a\nb".to_owned(), String::new()]];
        let expected = "NAME        LAG\n订单  1,234,567\na\\nb          -\n";
        assert_eq!(table(["NAME", ">LAG"], rows), expected);
        assert_eq!([0, 999, -1000, 123_456].map(number), ["0", "999", "-1,000", "123,456"]);
        assert_eq!([0.0, 999.0, 1234.0, 2.5e8].map(bytes), ["0 B", "999 B", "1.2 kB", "250 MB"]);
    }
}
