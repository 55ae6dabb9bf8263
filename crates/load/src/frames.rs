//! Fast frames for the load generator: a request is encoded once and patched for each send, and
//! only the needed fields of an answer are read.
//!
//! All patched texts have a fixed length: 10 digits for the opaque number, 13 for a time, 19 for an
//! offset.

use bytes::BytesMut;
use skua_protocol::Command;
use skua_protocol::command::HeaderCodec;
use skua_protocol::frame::{self, FRAME_LEN_MAX};

/// Placeholder of the opaque number, with 10 digits like every real one.
const OPAQUE_PLACEHOLDER: i32 = 1_987_654_321;
/// The opaque number of slot 0.
pub(crate) const OPAQUE_BASE: i32 = 1_000_000_000;
/// Bytes before the header: the length of the frame and that of the header.
const FRAME_PREFIX_LEN: usize = 8;
/// Position of the opaque number with a binary header, after code, language and version.
const BINARY_OPAQUE_POSITION: usize = FRAME_PREFIX_LEN + 2 + 1 + 2;

/// An encoded request with placeholders.
#[derive(Clone, Debug)]
pub(crate) struct RequestTemplate {
    bytes: Vec<u8>,
    codec: HeaderCodec,
    opaque_at: usize,
    holes: Vec<usize>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TemplateError {
    #[error("the encoded request does not contain `{0}`")]
    MarkMissing(String),
}

impl RequestTemplate {
    /// Encodes `request`. `marks` are the placeholders in it, in the order in which
    /// [`RequestTemplate::write`] gets the texts that replace them.
    pub(crate) fn new(mut request: Command, marks: &[&str]) -> Result<Self, TemplateError> {
        request.opaque = OPAQUE_PLACEHOLDER;
        let codec = request.codec;
        let mut encoded = BytesMut::new();
        frame::encode(&request, &mut encoded);
        let bytes = encoded.to_vec();
        let place = |mark: &str| {
            find(&bytes, mark.as_bytes()).ok_or_else(|| TemplateError::MarkMissing(mark.to_owned()))
        };
        let opaque_at = match codec {
            HeaderCodec::Json => place(&OPAQUE_PLACEHOLDER.to_string())?,
            HeaderCodec::Binary => BINARY_OPAQUE_POSITION,
        };
        let holes = marks.iter().map(|mark| place(mark)).collect::<Result<_, _>>()?;
        Ok(Self { bytes, codec, opaque_at, holes })
    }

    /// Appends the frame to `out`, with `slot` as opaque number (see [`ResponseFrame::slot`]).
    pub(crate) fn write(&self, slot: u32, fill: &[&[u8]], out: &mut Vec<u8>) {
        self.write_opaque(OPAQUE_BASE + slot as i32, fill, out);
    }

    /// Appends the frame with any opaque number.
    pub(crate) fn write_opaque(&self, opaque: i32, fill: &[&[u8]], out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&self.bytes);
        let frame = &mut out[start..];
        match self.codec {
            HeaderCodec::Json => {
                digits(u64::from(opaque.unsigned_abs()), &mut frame[self.opaque_at..][..10]);
            }
            HeaderCodec::Binary => {
                frame[self.opaque_at..][..4].copy_from_slice(&opaque.to_be_bytes());
            }
        }
        for (at, text) in self.holes.iter().zip(fill) {
            frame[*at..][..text.len()].copy_from_slice(text);
        }
    }
}

/// Writes `value` in decimal over the whole of `out`, with leading zeros.
pub(crate) fn digits(mut value: u64, out: &mut [u8]) {
    for place in out.iter_mut().rev() {
        *place = b'0' + (value % 10) as u8;
        value /= 10;
    }
}

/// Writes `value` in upper-case hex over the whole of `out`, with leading zeros.
pub(crate) fn hex(mut value: u64, out: &mut [u8]) {
    for place in out.iter_mut().rev() {
        *place = b"0123456789ABCDEF"[(value & 15) as usize];
        value >>= 4;
    }
}

/// One answer of a server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseFrame<'a> {
    pub code: i32,
    pub opaque: i32,
    /// False for a request that the server sends.
    pub is_response: bool,
    pub body: &'a [u8],
    header: &'a [u8],
    pub codec: HeaderCodec,
    /// The whole frame.
    pub frame: &'a [u8],
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ResponseError {
    #[error("a frame of {0} bytes is over the limit")]
    TooLong(u64),
    #[error("a header of {header} bytes in a frame of {frame}")]
    HeaderTooLong { header: usize, frame: usize },
    #[error("a header without `{0}`")]
    Missing(&'static str),
    #[error("header encoding {0} is not known")]
    UnknownCodec(u8),
}

/// The length of the first frame of `buffer`, or `None` if its first 4 bytes have not arrived.
pub(crate) fn frame_len(buffer: &[u8]) -> Result<Option<usize>, ResponseError> {
    let Some(length) = buffer.first_chunk::<4>() else { return Ok(None) };
    let len = u64::from(u32::from_be_bytes(*length)) + 4;
    match usize::try_from(len) {
        Ok(len) if (FRAME_PREFIX_LEN..=FRAME_LEN_MAX).contains(&len) => Ok(Some(len)),
        _ => Err(ResponseError::TooLong(len)),
    }
}

/// Reads the first frame of `buffer`, or `None` if a part of it has not arrived.
pub(crate) fn next(buffer: &[u8]) -> Result<Option<ResponseFrame<'_>>, ResponseError> {
    let Some(len) = frame_len(buffer)? else { return Ok(None) };
    let Some(frame) = buffer.get(..len) else { return Ok(None) };
    let header_len =
        usize::from(frame[5]) << 16 | usize::from(frame[6]) << 8 | usize::from(frame[7]);
    let Some(header) = frame.get(FRAME_PREFIX_LEN..FRAME_PREFIX_LEN + header_len) else {
        return Err(ResponseError::HeaderTooLong { header: header_len, frame: len });
    };
    let body = &frame[FRAME_PREFIX_LEN + header_len..];
    let (codec, code, opaque, flag) = match frame[4] {
        0 => {
            // Every known encoder writes `code` before all free texts, and Java's writes `opaque`
            // and `flag` after them. A quote within a text is escaped, so it cannot look like a
            // field.
            let code = number_after(header, find(header, b"\"code\":"), 7);
            let opaque = number_after(header, rfind(header, b"\"opaque\":"), 9);
            let flag = number_after(header, rfind(header, b"\"flag\":"), 7);
            (
                HeaderCodec::Json,
                code.ok_or(ResponseError::Missing("code"))?,
                opaque.ok_or(ResponseError::Missing("opaque"))?,
                flag.ok_or(ResponseError::Missing("flag"))?,
            )
        }
        1 => {
            let Some(fixed) = header.first_chunk::<13>() else {
                return Err(ResponseError::Missing("opaque"));
            };
            let word = |at: usize| {
                i64::from(i32::from_be_bytes([
                    fixed[at],
                    fixed[at + 1],
                    fixed[at + 2],
                    fixed[at + 3],
                ]))
            };
            let code = i64::from(i16::from_be_bytes([fixed[0], fixed[1]]));
            (HeaderCodec::Binary, code, word(5), word(9))
        }
        other => return Err(ResponseError::UnknownCodec(other)),
    };
    Ok(Some(ResponseFrame {
        code: code as i32,
        opaque: opaque as i32,
        is_response: flag & 1 == 1,
        body,
        header,
        codec,
        frame,
    }))
}

impl ResponseFrame<'_> {
    /// The slot that [`RequestTemplate::write`] got. It is out of range if the answer is to another
    /// request.
    pub(crate) fn slot(&self) -> usize {
        self.opaque.wrapping_sub(OPAQUE_BASE) as u32 as usize
    }

    /// An extension field that is a whole number.
    pub(crate) fn number(&self, name: &str) -> Option<i64> {
        match self.codec {
            HeaderCodec::Json => {
                let quoted = format!("\"{name}\":");
                let at = find(self.header, quoted.as_bytes())?;
                let skip =
                    quoted.len() + usize::from(self.header.get(at + quoted.len()) == Some(&b'"'));
                number_after(self.header, Some(at), skip)
            }
            HeaderCodec::Binary => {
                let at = find(self.header, name.as_bytes())?;
                let text = self.header.get(at + name.len()..)?;
                let len = u32::from_be_bytes(*text.first_chunk()?) as usize;
                std::str::from_utf8(text.get(4..4 + len)?).ok()?.parse().ok()
            }
        }
    }
}

impl<'a> ResponseFrame<'a> {
    /// The first line of the remark. This decodes the whole frame, so it is slow.
    pub(crate) fn remark(&self) -> String {
        let remark = match frame::decode(&mut BytesMut::from(self.frame)) {
            Ok(Some(command)) => command.remark,
            _ => None,
        };
        remark.as_deref().and_then(|text| text.lines().next()).unwrap_or_default().to_owned()
    }

    /// An extension field that is a text without escapes.
    pub(crate) fn text(&self, name: &str) -> Option<&'a str> {
        let bytes = match self.codec {
            HeaderCodec::Json => {
                let quoted = format!("\"{name}\":\"");
                let text =
                    self.header.get(find(self.header, quoted.as_bytes())? + quoted.len()..)?;
                text.get(..text.iter().position(|byte| *byte == b'"')?)?
            }
            HeaderCodec::Binary => {
                let at = find(self.header, name.as_bytes())?;
                let text = self.header.get(at + name.len()..)?;
                let len = u32::from_be_bytes(*text.first_chunk()?) as usize;
                text.get(4..4 + len)?
            }
        };
        std::str::from_utf8(bytes).ok()
    }
}

fn number_after(text: &[u8], at: Option<usize>, skip: usize) -> Option<i64> {
    let digits = text.get(at? + skip..)?;
    let (negative, digits) = match digits.first()? {
        b'-' => (true, &digits[1..]),
        _ => (false, digits),
    };
    let mut value: i64 = 0;
    let mut count = 0;
    for digit in digits.iter().take_while(|byte| byte.is_ascii_digit()) {
        value = value.checked_mul(10)?.checked_add(i64::from(digit - b'0'))?;
        count += 1;
    }
    (count > 0).then_some(if negative { -value } else { value })
}

fn find(text: &[u8], wanted: &[u8]) -> Option<usize> {
    text.windows(wanted.len()).position(|window| window == wanted)
}

fn rfind(text: &[u8], wanted: &[u8]) -> Option<usize> {
    text.windows(wanted.len()).rposition(|window| window == wanted)
}

/// Received bytes of which a part may be the beginning of a frame.
pub(crate) struct ReadBuffer {
    bytes: Vec<u8>,
    end: usize,
    len_min: usize,
}

impl ReadBuffer {
    /// The buffer grows for frames that are longer than `len`.
    pub(crate) fn new(len: usize) -> Self {
        Self { bytes: vec![0; len], end: 0, len_min: len }
    }

    /// Room for more bytes; report their number to [`ReadBuffer::received`].
    pub(crate) fn room(&mut self) -> &mut [u8] {
        &mut self.bytes[self.end..]
    }

    pub(crate) fn received(&mut self, count: usize) {
        self.end += count;
    }

    /// Gives every complete frame to `take` and removes it.
    pub(crate) fn frames(
        &mut self,
        mut take: impl FnMut(&ResponseFrame<'_>),
    ) -> Result<(), ResponseError> {
        let mut start = 0;
        while let Some(answer) = next(&self.bytes[start..self.end])? {
            take(&answer);
            start += answer.frame.len();
        }
        let wanted = frame_len(&self.bytes[start..self.end])?.unwrap_or(0).max(self.len_min);
        self.bytes.copy_within(start..self.end, 0);
        self.end -= start;
        if self.bytes.len() < wanted {
            self.bytes.resize(wanted, 0);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use skua_protocol::RequestCode;
    use skua_protocol::header::ExtFields;

    fn request(codec: HeaderCodec) -> Command {
        let mut fields = ExtFields::new();
        fields.push("topic", "T");
        fields.push("queueOffset", "7777777777777777777");
        let mut request = Command::raw_request(RequestCode::PullMessage, fields);
        request.codec = codec;
        request.with_body(&b"payload"[..])
    }

    #[test]
    fn a_patched_template_decodes_to_what_was_put_in() {
        for codec in [HeaderCodec::Json, HeaderCodec::Binary] {
            let template =
                RequestTemplate::new(request(codec), &["7777777777777777777"]).expect("marks");
            let mut offset = [0; 19];
            digits(42, &mut offset);
            let mut out = Vec::new();
            template.write(5, &[&offset], &mut out);

            let mut buffer = BytesMut::from(&out[..]);
            let command = frame::decode(&mut buffer).expect("valid").expect("whole");
            assert_eq!(command.opaque, OPAQUE_BASE + 5);
            assert_eq!(command.fields.get("queueOffset"), Some("0000000000000000042"));
            assert_eq!(&command.body[..], b"payload");
        }
    }

    #[test]
    fn the_numbers_of_an_answer_are_found_in_both_encodings() {
        for codec in [HeaderCodec::Json, HeaderCodec::Binary] {
            let mut fields = ExtFields::new();
            fields.push("nextBeginOffset", "12");
            fields.push("startOffsetInfo", "0 3 17");
            let mut answer = Command::success();
            answer.code = 19;
            answer.fields = fields;
            answer.codec = codec;
            answer.opaque = OPAQUE_BASE + 3;
            answer.remark = Some("\"opaque\":1".into());
            let mut bytes = BytesMut::new();
            frame::encode(&answer.with_body(&b"xy"[..]), &mut bytes);

            assert!(next(&bytes[..bytes.len() - 1]).expect("so far valid").is_none());
            let answer = next(&bytes).expect("valid").expect("whole");
            assert_eq!((answer.code, answer.slot(), answer.is_response), (19, 3, true));
            assert_eq!(answer.number("nextBeginOffset"), Some(12));
            assert_eq!(answer.number("minOffset"), None);
            assert_eq!(answer.text("startOffsetInfo"), Some("0 3 17"));
            assert_eq!(answer.text("msgOffsetInfo"), None);
            assert_eq!((answer.body, answer.frame.len()), (&b"xy"[..], bytes.len()));
        }
    }

    #[test]
    fn lengths_out_of_range_are_refused() {
        assert!(next(&[0xff, 0xff, 0xff, 0xff]).is_err());
        assert!(next(&[0, 0, 0, 1, 0]).is_err());
        assert!(next(&[0, 0, 0, 4, 0, 0, 0, 9]).is_err());
        assert!(next(&[0, 0]).expect("too short to tell").is_none());
    }
}
