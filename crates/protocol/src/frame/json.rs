//! The JSON header (Java: `RemotingSerializable` for `RemotingCommand`).
//!
//! This code is written by hand because it runs for every message. Names and values without escapes
//! are borrowed from the frame. The reader accepts what clients in other languages send: keys in
//! any order, unknown keys, nulls, numbers and booleans as values, and the language as a number or
//! an unknown name. The writer uses the form that the strictest client reads: no blanks, every
//! value a string, and no nulls.

mod compact;

use bytes::{Bytes, BytesMut};
use bytestring::ByteString;

use crate::command::{Command, HeaderCodec, Language};
use crate::header::fields::{ExtFields, TextSpan};
use crate::header::{FIELDS_MAX, HeaderError};
use crate::search::first_of;

/// The deepest nesting of a value under an unknown key.
const NESTING_DEPTH_MAX: usize = 32;

/// The first capacity for fields. A send has fourteen, and more than sixteen are rare.
const FIELDS_INITIAL_CAPACITY: usize = 16;

/// The content of a header. Texts are positions in the header or in `own`.
struct ParsedHeader {
    code: i32,
    language: Language,
    version: i32,
    opaque: i32,
    flag: i32,
    remark: Option<TextSpan>,
    spans: Vec<(TextSpan, TextSpan)>,
    /// The decoded texts of strings with escapes, one after another.
    own: String,
}

impl ParsedHeader {
    fn new() -> Self {
        Self {
            code: 0,
            language: Language::OTHER,
            version: 0,
            opaque: 0,
            flag: 0,
            remark: None,
            spans: Vec::new(),
            own: String::new(),
        }
    }
}

#[inline]
pub(crate) fn decode(header: Bytes) -> Result<Command, HeaderError> {
    let text = ByteString::try_from(header)
        .map_err(|error| HeaderError::NotUtf8 { at: error.valid_up_to() })?;
    let mut parsed = ParsedHeader::new();
    if compact::read(&text, &mut parsed).is_none() {
        parsed = read_any(&text)?;
    }
    Ok(to_command(text, parsed))
}

#[inline]
fn to_command(text: ByteString, parsed: ParsedHeader) -> Command {
    let ParsedHeader { code, language, version, opaque, flag, remark, spans, own } = parsed;
    let remark = remark.map(|remark| remark.text(&text, &own).into());
    let fields =
        if spans.is_empty() { ExtFields::new() } else { ExtFields { read: text, own, spans } };
    let (body, codec) = (Bytes::new(), HeaderCodec::Json);
    Command { code, language, version, opaque, flag, remark, fields, body, codec }
}

/// The full reader. It reads every valid header, and says what is wrong with the others.
fn read_any(text: &str) -> Result<ParsedHeader, HeaderError> {
    let mut scan = JsonScanner { text, bytes: text.as_bytes(), at: 0, own: String::new() };
    let mut parsed = ParsedHeader::new();
    scan.object(|scan, key| {
        match scan.text_of(key) {
            "code" => scan.integer_into("code", &mut parsed.code)?,
            "version" => scan.integer_into("version", &mut parsed.version)?,
            "opaque" => scan.integer_into("opaque", &mut parsed.opaque)?,
            "flag" => scan.integer_into("flag", &mut parsed.flag)?,
            "language" => {
                if let Some(language) = scan.scalar()? {
                    parsed.language = language_of(scan.text_of(language));
                }
            }
            "remark" => parsed.remark = scan.scalar()?,
            "extFields" => {
                if scan.null()? {
                    return Ok(());
                }
                let spans = &mut parsed.spans;
                scan.object(|scan, name| {
                    let Some(value) = scan.scalar()? else { return Ok(()) };
                    if spans.len() == FIELDS_MAX {
                        return Err(HeaderError::TooManyFields);
                    }
                    if spans.is_empty() {
                        spans.reserve_exact(FIELDS_INITIAL_CAPACITY);
                    }
                    spans.push((name, value));
                    Ok(())
                })?;
            }
            _ => scan.skip(0)?,
        }
        Ok(())
    })?;
    scan.blanks();
    if scan.at < scan.bytes.len() {
        return Err(scan.expected("the end"));
    }
    Ok(ParsedHeader { own: scan.own, ..parsed })
}

fn language_of(text: &str) -> Language {
    match text.parse::<u8>() {
        Ok(number) => Language(number),
        Err(_) => Language::from_name(text),
    }
}

/// The number of bytes before the next quote or backslash.
#[inline]
fn string_end(bytes: &[u8]) -> Option<usize> {
    first_of([b'"', b'\\'], bytes)
}

/// Decodes the string that starts at `start` and has its first escape at `escape`, and adds it to
/// `own`. Also returns the position after the string.
#[inline(never)]
fn unescape(
    text: &str,
    start: usize,
    escape: usize,
    own: &mut String,
) -> Result<(TextSpan, usize), HeaderError> {
    let bytes = text.as_bytes();
    // Decoded text is never longer than the escaped text. 256 more bytes fit the properties of
    // most messages, and do not reserve much memory for a hostile header.
    own.reserve((bytes.len() - start).min(escape - start + 256));
    let own_start = own.len();
    let (mut plain, mut end) = (start, escape);
    loop {
        own.push_str(&text[plain..end]);
        plain = match &bytes[end..] {
            [b'"', ..] => return Ok((TextSpan::own_from(own_start, own), end + 1)),
            // These two are the separators of message properties.
            [_, b'u', b'0', b'0', b'0', digit @ (b'1' | b'2'), ..] => {
                own.push(char::from(digit - b'0'));
                end + 6
            }
            _ => {
                let mut scan = JsonScanner { text, bytes, at: end + 1, own: String::new() };
                own.push(scan.escape()?);
                scan.at
            }
        };
        let Some(len) = string_end(&bytes[plain..]) else {
            return Err(HeaderError::Json { at: bytes.len(), expected: "`\"`" });
        };
        end = plain + len;
    }
}

struct JsonScanner<'a> {
    text: &'a str,
    bytes: &'a [u8],
    at: usize,
    /// The decoded texts of strings with escapes, one after another.
    own: String,
}

impl<'a> JsonScanner<'a> {
    #[cold]
    fn expected(&self, expected: &'static str) -> HeaderError {
        HeaderError::Json { at: self.at, expected }
    }

    #[inline]
    fn text_of(&self, span: TextSpan) -> &str {
        span.text(self.text, &self.own)
    }

    #[inline]
    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    fn blanks(&mut self) {
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.peek() {
            self.at += 1;
        }
    }

    /// The next byte that is not a blank, which stays unread. Most headers have no blanks.
    #[inline]
    fn next(&mut self) -> Option<u8> {
        match self.peek() {
            Some(byte) if byte > b' ' => Some(byte),
            _ => {
                self.blanks();
                self.peek()
            }
        }
    }

    #[inline]
    fn take(&mut self, byte: u8, name: &'static str) -> Result<(), HeaderError> {
        if self.next() != Some(byte) {
            return Err(self.expected(name));
        }
        self.at += 1;
        Ok(())
    }

    /// Reads an object. `member` must read the value of each key.
    fn object(
        &mut self,
        mut member: impl FnMut(&mut Self, TextSpan) -> Result<(), HeaderError>,
    ) -> Result<(), HeaderError> {
        self.take(b'{', "`{`")?;
        if self.next() == Some(b'}') {
            self.at += 1;
            return Ok(());
        }
        loop {
            self.next();
            let key = self.string()?;
            self.take(b':', "`:`")?;
            self.next();
            member(self, key)?;
            match self.next() {
                Some(b',') => self.at += 1,
                Some(b'}') => {
                    self.at += 1;
                    return Ok(());
                }
                _ => return Err(self.expected("`,` or `}`")),
            }
        }
    }

    #[inline]
    fn string(&mut self) -> Result<TextSpan, HeaderError> {
        if self.peek() != Some(b'"') {
            return Err(self.expected("`\"`"));
        }
        self.at += 1;
        let start = self.at;
        match string_end(&self.bytes[start..]) {
            Some(len) if self.bytes[start + len] == b'"' => {
                self.at += len + 1;
                Ok(TextSpan::read(start, len))
            }
            Some(len) => {
                let (span, end) = unescape(self.text, start, start + len, &mut self.own)?;
                self.at = end;
                Ok(span)
            }
            None => {
                self.at = self.bytes.len();
                Err(self.expected("`\"`"))
            }
        }
    }

    /// Reads the rest of an escape, after its backslash.
    fn escape(&mut self) -> Result<char, HeaderError> {
        let escaped = self.peek().ok_or_else(|| self.expected("an escape"))?;
        self.at += 1;
        Ok(match escaped {
            b'"' | b'\\' | b'/' => char::from(escaped),
            b'n' => '\n',
            b't' => '\t',
            b'r' => '\r',
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'u' => self.unicode_escape()?,
            _ => return Err(self.expected("an escape")),
        })
    }

    /// Reads the digits after `\u`. Half of a surrogate pair becomes U+FFFD.
    fn unicode_escape(&mut self) -> Result<char, HeaderError> {
        let unit = self.hex4()?;
        if !(0xd800..0xdc00).contains(&unit) {
            return Ok(char::from_u32(unit).unwrap_or(char::REPLACEMENT_CHARACTER));
        }
        if self.bytes[self.at..].starts_with(b"\\u") {
            let back = self.at;
            self.at += 2;
            let low = self.hex4()?;
            if (0xdc00..0xe000).contains(&low) {
                let scalar = 0x10000 + ((unit - 0xd800) << 10) + (low - 0xdc00);
                return Ok(char::from_u32(scalar).unwrap_or(char::REPLACEMENT_CHARACTER));
            }
            self.at = back;
        }
        Ok(char::REPLACEMENT_CHARACTER)
    }

    fn hex4(&mut self) -> Result<u32, HeaderError> {
        let mut unit = 0;
        for _ in 0..4 {
            let digit = self.peek().and_then(|byte| char::from(byte).to_digit(16));
            unit = unit << 4 | digit.ok_or_else(|| self.expected("four hex digits"))?;
            self.at += 1;
        }
        Ok(unit)
    }

    fn null(&mut self) -> Result<bool, HeaderError> {
        let found = self.bytes[self.at..].starts_with(b"null");
        if found {
            self.at += 4;
        }
        Ok(found)
    }

    /// Reads a string, or the text of any other value. `None` for null.
    #[inline]
    fn scalar(&mut self) -> Result<Option<TextSpan>, HeaderError> {
        match self.peek() {
            Some(b'"') => self.string().map(Some),
            Some(b'n') if self.null()? => Ok(None),
            _ => {
                let start = self.at;
                self.skip(0)?;
                Ok(Some(TextSpan::read(start, self.at - start)))
            }
        }
    }

    /// Reads an integer into `to`. Null leaves `to` unchanged.
    fn integer_into(&mut self, name: &'static str, to: &mut i32) -> Result<(), HeaderError> {
        if let Some(span) = self.scalar()? {
            let text = self.text_of(span);
            *to = text.parse().map_err(|_| HeaderError::NotAnInteger {
                name,
                value: text.chars().take(20).collect(),
            })?;
        }
        Ok(())
    }

    /// Skips one value of any kind.
    fn skip(&mut self, depth: usize) -> Result<(), HeaderError> {
        if depth == NESTING_DEPTH_MAX {
            return Err(HeaderError::TooDeep { max: NESTING_DEPTH_MAX });
        }
        match self.next() {
            Some(b'"') => self.string().map(drop),
            Some(b'{') => self.object(|scan, _| scan.skip(depth + 1)),
            Some(b'[') => {
                self.at += 1;
                if self.next() == Some(b']') {
                    self.at += 1;
                    return Ok(());
                }
                loop {
                    self.skip(depth + 1)?;
                    match self.next() {
                        Some(b',') => self.at += 1,
                        Some(b']') => {
                            self.at += 1;
                            return Ok(());
                        }
                        _ => return Err(self.expected("`,` or `]`")),
                    }
                }
            }
            Some(b'-' | b'+' | b'.' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z') => {
                while let Some(b'-' | b'+' | b'.' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z') =
                    self.peek()
                {
                    self.at += 1;
                }
                Ok(())
            }
            _ => Err(self.expected("a value")),
        }
    }
}

pub(crate) fn encode(command: &Command, out: &mut BytesMut) {
    let ExtFields { read, own, spans } = &command.fields;
    out.reserve(160 + own.len() + 6 * spans.len());

    out.extend_from_slice(b"{\"code\":");
    put_integer(out, command.code);
    if !spans.is_empty() {
        // One look at all texts costs less than a look at each.
        let is_plain = read.is_empty() && !needs_escapes(own);
        let put = |out: &mut BytesMut, text: &str| {
            if is_plain { out.extend_from_slice(text.as_bytes()) } else { put_text(out, text) }
        };
        out.extend_from_slice(b",\"extFields\":{\"");
        for (at, (name, value)) in command.fields.iter().enumerate() {
            if at > 0 {
                out.extend_from_slice(b"\",\"");
            }
            put(out, name);
            out.extend_from_slice(b"\":\"");
            put(out, value);
        }
        out.extend_from_slice(b"\"}");
    }
    out.extend_from_slice(b",\"flag\":");
    put_integer(out, command.flag);
    out.extend_from_slice(b",\"language\":\"");
    out.extend_from_slice(command.language.name().as_bytes());
    out.extend_from_slice(b"\",\"opaque\":");
    put_integer(out, command.opaque);
    if let Some(remark) = &command.remark {
        out.extend_from_slice(b",\"remark\":\"");
        put_text(out, remark);
        out.extend_from_slice(b"\"");
    }
    out.extend_from_slice(b",\"serializeTypeCurrentRPC\":\"JSON\",\"version\":");
    put_integer(out, command.version);
    out.extend_from_slice(b"}");
}

#[inline]
fn put_integer(out: &mut BytesMut, number: i32) {
    match number {
        0..=9 => out.extend_from_slice(&[b'0' + number as u8]),
        _ => out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes()),
    }
}

fn is_escaped(byte: u8) -> bool {
    (byte < b' ') | (byte == b'"') | (byte == b'\\')
}

/// Does not stop at the first find, so that the compiler can check many bytes at a time.
fn needs_escapes(text: &str) -> bool {
    text.bytes().fold(false, |found, byte| found | is_escaped(byte))
}

/// Writes the content of a string, without the quotes around it.
fn put_text(out: &mut BytesMut, text: &str) {
    const HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut rest = text.as_bytes();
    while let Some(at) = rest.iter().position(|byte| is_escaped(*byte)) {
        out.extend_from_slice(&rest[..at]);
        match rest[at] {
            byte @ (b'"' | b'\\') => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            byte => {
                let hex = [HEX_DIGITS[usize::from(byte >> 4)], HEX_DIGITS[usize::from(byte & 15)]];
                out.extend_from_slice(b"\\u00");
                out.extend_from_slice(&hex);
            }
        }
        rest = &rest[at + 1..];
    }
    out.extend_from_slice(rest);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Command, HeaderError> {
        decode(Bytes::copy_from_slice(text.as_bytes()))
    }

    #[test]
    fn oddities_of_other_clients_are_read() {
        let command = read(
            r#" { "flag" : 0,"suspended":{"a":[1,{"b":null}]},"language":9,"extFields":{"queueId":3,
            "order":true,"gone":null,"a":"x\u0001y\n\ud83d\ude00\ud83d"},"code":310,"version":null} "#,
        )
        .unwrap();
        assert_eq!(command.code, 310);
        assert_eq!(command.language, Language::GO);
        assert_eq!(command.fields.get("queueId"), Some("3"));
        assert_eq!(command.fields.get("order"), Some("true"));
        assert_eq!(command.fields.get("gone"), None);
        assert_eq!(command.fields.get("a"), Some("x\u{1}y\n😀\u{fffd}"));
        assert_eq!(read(r#"{"language":"KLINGON"}"#).unwrap().language, Language::OTHER);
        assert!(read(r#"{"code":1,"extFields":null,"remark":null}"#).unwrap().remark.is_none());
    }

    #[test]
    fn broken_headers_are_refused_with_the_place() {
        for (text, message) in [
            ("", "header is broken JSON at byte 0: expected `{`"),
            ("{\"code\":1", "header is broken JSON at byte 9: expected `,` or `}`"),
            ("{\"code\":1}x", "header is broken JSON at byte 10: expected the end"),
            ("{\"code\":\"ten\"}", "header field `code`: `ten` is not a 32-bit integer"),
            (
                "{\"opaque\":4294967296}",
                "header field `opaque`: `4294967296` is not a 32-bit integer",
            ),
            ("{\"remark\":\"\\", "header is broken JSON at byte 12: expected an escape"),
            ("{\"remark\":\"\\u12", "header is broken JSON at byte 15: expected four hex digits"),
        ] {
            assert_eq!(read(text).unwrap_err().to_string(), message, "{text}");
        }
        let deep = format!("{{\"x\":{}", "[".repeat(100_000));
        assert_eq!(read(&deep).unwrap_err(), HeaderError::TooDeep { max: NESTING_DEPTH_MAX });
        let many: Vec<_> = (0..=FIELDS_MAX).map(|n| format!("\"{n}\":\"\"")).collect();
        let many = format!("{{\"extFields\":{{{}}}}}", many.join(","));
        assert_eq!(read(&many).unwrap_err(), HeaderError::TooManyFields);
    }

    #[test]
    fn written_headers_look_like_javas() {
        let mut command = Command::error(crate::ResponseCode::TopicNotExist, "no \"T\"\n\u{1}");
        command.opaque = -7;
        command.fields.push("queueId", "1");
        let mut out = BytesMut::new();
        encode(&command, &mut out);
        assert_eq!(
            std::str::from_utf8(&out).unwrap(),
            "{\"code\":17,\"extFields\":{\"queueId\":\"1\"},\"flag\":1,\"language\":\"JAVA\",\
             \"opaque\":-7,\"remark\":\"no \\\"T\\\"\\n\\u0001\",\
             \"serializeTypeCurrentRPC\":\"JSON\",\"version\":513}"
        );
    }
}
