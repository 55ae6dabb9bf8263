//! Values and tables as Java's `printf`, `toString` and fastjson write them, because scripts cut
//! mqadmin's output by columns.

use std::fmt::{self, Display, Write};

use serde_json::Value;
pub(crate) use skua_cluster::client::route::java_queue;
pub(crate) use skua_cluster::model::version_name;

/// The columns of a table with their titles, as Java's `printf` lays them out:
/// `{#Topic:<64}  {#QID:<4}`.
pub(crate) struct Columns(pub &'static str);

impl Columns {
    /// Writes the line of titles.
    pub(crate) fn head(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.line(f, None)
    }

    /// Writes a line of values; missing ones stay blank.
    pub(crate) fn row(&self, f: &mut fmt::Formatter<'_>, cells: &[&dyn Display]) -> fmt::Result {
        self.line(f, Some(cells))
    }

    fn line(&self, f: &mut fmt::Formatter<'_>, cells: Option<&[&dyn Display]>) -> fmt::Result {
        for (index, part) in self.0.split('{').skip(1).enumerate() {
            let (column, gap) = part.split_once('}').unwrap_or((part, ""));
            let (title, form) = column.rsplit_once(':').unwrap_or((column, "<0"));
            let width = form[1..].parse().unwrap_or(0);
            let cell = match cells {
                None => &title as &dyn Display,
                Some(cells) => cells.get(index).copied().unwrap_or(&""),
            };
            if form.starts_with('>') {
                write!(f, "{cell:>width$}{gap}")?
            } else {
                write!(f, "{cell:<width$}{gap}")?
            }
        }
        writeln!(f)
    }
}

/// The parts of a list joined by commas, without blanks around them.
pub(crate) fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// Returns the text that Java prints for a field that may be absent.
pub(crate) fn or_null<T: Display>(value: &Option<T>) -> String {
    value.as_ref().map_or_else(|| "null".to_owned(), T::to_string)
}

/// One line for each item.
pub(crate) fn lines<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string() + "\n").collect()
}

/// A Java list's text: `[a, b]`.
pub(crate) fn java_list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    format!("[{}]", items.join(", "))
}

/// At most the first `size` characters (Java: `UtilAll.frontStringAtLeast`).
pub(crate) fn front(text: &str, size: usize) -> &str {
    text.char_indices().nth(size).map_or(text, |(end, _)| &text[..end])
}

/// A `double` as Java's `String.valueOf` writes it.
pub(crate) fn double(value: f64) -> String {
    let size = value.abs();
    if value == 0.0 || (1e-3..1e7).contains(&size) {
        return if value.fract() == 0.0 { format!("{value:.1}") } else { value.to_string() };
    }
    if !value.is_finite() {
        return if value.is_nan() {
            "NaN".into()
        } else {
            value.to_string().replace("inf", "Infinity")
        };
    }
    let text = format!("{value:E}");
    match text.split_once('E') {
        Some((digits, power)) if !digits.contains('.') => format!("{digits}.0E{power}"),
        _ => text,
    }
}

/// JSON as fastjson indents it: by tabs, with numeric keys that have no quotes.
pub(crate) fn pretty_json(value: &Value) -> String {
    let mut out = String::new();
    write_json(value, 0, &mut out);
    out
}

fn write_json(value: &Value, depth: usize, out: &mut String) {
    let indent = |out: &mut String, depth: usize| {
        out.push('\n');
        out.extend(std::iter::repeat_n('\t', depth));
    };
    match value {
        Value::Array(items) if !items.is_empty() => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                if index > 0 {
                    out.push(',');
                }
                indent(out, depth + 1);
                write_json(item, depth + 1, out);
            }
            indent(out, depth);
            out.push(']');
        }
        Value::Object(fields) if !fields.is_empty() => {
            out.push('{');
            for (index, (key, item)) in fields.iter().enumerate() {
                if index > 0 {
                    out.push(',');
                }
                indent(out, depth + 1);
                if key.parse::<i64>().is_ok() {
                    out.push_str(key);
                } else {
                    out.push_str(&Value::from(key.as_str()).to_string());
                }
                out.push(':');
                write_json(item, depth + 1, out);
            }
            indent(out, depth);
            out.push('}');
        }
        plain => {
            // Writing to a String cannot fail.
            let _ = write!(out, "{plain}");
        }
    }
}

/// A Java map's text: `{a=b, c=d}`.
pub(crate) fn java_map<K: std::fmt::Display, V: std::fmt::Display>(
    pairs: impl IntoIterator<Item = (K, V)>,
) -> String {
    let pairs: Vec<String> =
        pairs.into_iter().map(|(key, value)| format!("{key}={value}")).collect();
    format!("{{{}}}", pairs.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_look_like_javas() {
        for (value, text) in [
            (0.0, "0.0"),
            (12.0, "12.0"),
            (40.319_513_122_860_41, "40.31951312286041"),
            (0.5, "0.5"),
            (1e7, "1.0E7"),
            (1.5e-5, "1.5E-5"),
        ] {
            assert_eq!(double(value), text);
        }
    }

    #[test]
    fn json_is_indented_by_tabs_and_numbers_as_keys_are_bare() {
        let value = serde_json::json!({"a": {"0": "x:1"}, "b": [], "c": [1, {}], "d\"": null});
        assert_eq!(
            pretty_json(&value),
            "{\n\t\"a\":{\n\t\t0:\"x:1\"\n\t},\n\t\"b\":[],\n\t\"c\":[\n\t\t1,\n\t\t{}\n\t],\n\t\"d\\\"\":null\n}"
        );
    }

    #[test]
    fn front_cuts_by_characters() {
        assert_eq!((front("größe", 3), front("ab", 5)), ("grö", "ab"));
    }
}
