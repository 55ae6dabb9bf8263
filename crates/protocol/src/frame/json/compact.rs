//! Reads JSON headers in the form that clients write: no blanks, known keys and small numbers.
//!
//! This reader is faster than the full one, because it has few cases and makes no errors. It gives
//! up on every other header, and the full reader starts again.

use super::{FIELDS_INITIAL_CAPACITY, ParsedHeader, language_of, string_end};
use crate::header::FIELDS_MAX;
use crate::header::fields::TextSpan;

/// Reads `text` into `parsed`. After `None`, the content of `parsed` has no meaning.
pub(super) fn read(text: &str, parsed: &mut ParsedHeader) -> Option<()> {
    let mut cursor = Cursor { text, rest: text.as_bytes().strip_prefix(b"{")? };
    loop {
        if cursor.skip(b"\"code\":") {
            parsed.code = cursor.integer()?;
        } else if cursor.skip(b"\"extFields\":{") {
            cursor.fields(parsed)?;
        } else if cursor.skip(b"\"flag\":") {
            parsed.flag = cursor.integer()?;
        } else if cursor.skip(b"\"language\":") {
            parsed.language = language_of(cursor.value(&mut parsed.own)?.text(text, &parsed.own));
        } else if cursor.skip(b"\"opaque\":") {
            parsed.opaque = cursor.integer()?;
        } else if cursor.skip(b"\"serializeTypeCurrentRPC\":\"JSON\"") {
            // The frame has named the encoding already.
        } else if cursor.skip(b"\"version\":") {
            parsed.version = cursor.integer()?;
        } else if cursor.skip(b"\"remark\":") {
            parsed.remark = Some(cursor.value(&mut parsed.own)?);
        } else {
            return None;
        }
        if !cursor.skip(b",") {
            // The C++ client ends its headers with a line break.
            return matches!(cursor.rest, b"}" | b"}\n").then_some(());
        }
    }
}

/// The methods are always inlined, so that the cursor stays in registers.
struct Cursor<'a> {
    text: &'a str,
    /// The end of `text` that is not read yet.
    rest: &'a [u8],
}

impl Cursor<'_> {
    #[inline(always)]
    fn at(&self) -> usize {
        self.text.len() - self.rest.len()
    }

    /// Skips `expected` if it comes next.
    #[inline(always)]
    fn skip<const N: usize>(&mut self, expected: &[u8; N]) -> bool {
        match self.rest.split_first_chunk() {
            Some((next, rest)) if next == expected => {
                self.rest = rest;
                true
            }
            _ => false,
        }
    }

    /// Reads a number without a sign.
    #[inline(always)]
    fn integer(&mut self) -> Option<i32> {
        let start = self.at();
        let mut number = 0_i64;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.rest {
            number = number.wrapping_mul(10).wrapping_add(i64::from(digit - b'0'));
            self.rest = rest;
        }
        // Up to 18 digits cannot wrap around.
        i32::try_from(number).ok().filter(|_| (1..=18).contains(&(self.at() - start)))
    }

    /// Reads the members of `extFields` and the `}` after them.
    #[inline(always)]
    fn fields(&mut self, parsed: &mut ParsedHeader) -> Option<()> {
        if self.skip(b"}") {
            return Some(());
        }
        parsed.spans.reserve(FIELDS_INITIAL_CAPACITY);
        while parsed.spans.len() < FIELDS_MAX {
            let name = match self.rest {
                // The names in a send have one letter.
                [b'"', b'a'..=b'z', b'"', rest @ ..] => {
                    let name = TextSpan::read(self.at() + 1, 1);
                    self.rest = rest;
                    name
                }
                _ => self.string(&mut parsed.own)?,
            };
            self.skip(b":").then_some(())?;
            let value = self.value(&mut parsed.own)?;
            parsed.spans.push((name, value));
            if !self.skip(b",") {
                return self.skip(b"}").then_some(());
            }
        }
        None
    }

    /// Reads a string, or the text of a number without a sign.
    #[inline(always)]
    fn value(&mut self, own: &mut String) -> Option<TextSpan> {
        if self.rest.first() == Some(&b'"') {
            return self.string(own);
        }
        let len = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let span = TextSpan::read(self.at(), len);
        self.rest = &self.rest[len..];
        (len > 0).then_some(span)
    }

    #[inline(always)]
    fn string(&mut self, own: &mut String) -> Option<TextSpan> {
        self.skip(b"\"").then_some(())?;
        let len = string_end(self.rest)?;
        if let [b'"', rest @ ..] = &self.rest[len..] {
            let span = TextSpan::read(self.at(), len);
            self.rest = rest;
            return Some(span);
        }
        let (span, end) = super::unescape(self.text, self.at(), self.at() + len, own).ok()?;
        self.rest = &self.text.as_bytes()[end..];
        Some(span)
    }
}

#[cfg(test)]
mod tests {
    use skua_seeds::Random;

    use super::super::{read_any, to_command};
    use super::*;

    /// Headers as the clients in Java, Go and C++ write them, and one with all kinds of escapes.
    const HEADERS: [&str; 4] = [
        r#"{"code":310,"extFields":{"a":"G","b":"T","e":"3","g":"1699999999999","i":"UNIQ_KEY\u00017F00\u0002WAIT\u0001true\u0002","k":"false"},"flag":0,"language":"JAVA","opaque":2147483647,"serializeTypeCurrentRPC":"JSON","version":513}"#,
        r#"{"code":10,"language":"GO","version":317,"opaque":1,"flag":2,"remark":"","extFields":{"topic":"T","properties":""}}"#,
        "{\"code\":11,\"extFields\":{\"queueId\":3,\"topic\":\"T\"},\"flag\":0,\"language\":1,\"opaque\":7}\n",
        r#"{"extFields":{},"remark":"é\"\\\n","extFields":{"\u00e9":"😀\ud83d\ude00\ud83d"},"code":0}"#,
    ];
    const PIECES: &str = r#"" \ , : { } [ ] - + . e 0 9 é null true \u0001 \ud83d \" "x" "a":"b",
        "code":1, "remark":null, "extFields":{"a":1}, "other":1, 2147483648 18446744073709551617"#;

    /// Returns true if the compact reader accepts `text`. The full reader must then agree.
    fn compare(text: &str) -> bool {
        let mut parsed = ParsedHeader::new();
        if read(text, &mut parsed).is_none() {
            return false;
        }
        let full = read_any(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        let [compact, full] = [parsed, full].map(|it| format!("{:?}", to_command(text.into(), it)));
        assert_eq!(compact, full, "{text}");
        true
    }

    #[test]
    fn changed_headers_are_read_as_the_full_reader_reads_them() {
        assert!(HEADERS.into_iter().all(compare));
        let pieces: Vec<&str> = PIECES.split_whitespace().chain([" ", "\n", "\u{1}"]).collect();
        skua_seeds::each(100, |seed| {
            let mut random = Random(seed);
            let mut accepted = 0;
            for _ in 0..5000 {
                let mut header = random.pick(&HEADERS).as_bytes().to_vec();
                random.mutate(&mut header, 3, |random| random.pick(&pieces).as_bytes().to_vec());
                accepted += u32::from(compare(&String::from_utf8_lossy(&header)));
            }
            assert!(accepted > 50, "only {accepted} changed headers were compared");
        });
    }

    #[test]
    fn the_limit_for_fields_is_that_of_the_full_reader() {
        let header =
            |count| format!(r#"{{"extFields":{{{}}}}}"#, vec![r#""a":"""#; count].join(","));
        assert!(compare(&header(FIELDS_MAX)));
        assert!(!compare(&header(FIELDS_MAX + 1)));
    }
}
