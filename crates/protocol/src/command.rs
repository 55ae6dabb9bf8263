//! One request or response of the remoting protocol (Java: `RemotingCommand`).

use bytes::Bytes;
use bytestring::ByteString;

use crate::header::{DecodeFieldsError, ExtFields, FromFields, ToFields, from_fields};
use crate::{RequestCode, ResponseCode};

/// The encoding of a frame's header. Each frame says which one it uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderCodec {
    Json,
    Binary,
}

const REMARK_LEN_MAX: usize = 16 << 10;
/// Bit 0 of `flag`: the command is a response.
pub const FLAG_RESPONSE: i32 = 1;
/// Bit 1 of `flag`: the sender waits for no answer, not even for an error.
pub const FLAG_ONE_WAY: i32 = 2;
/// The version that Skua reports: RocketMQ 5.5.0 (ordinal of `MQVersion.Version.V5_5_0`).
pub const VERSION: i32 = 513;
/// The language that Skua reports. Clients choose their behaviour by it.
pub(crate) const LANGUAGE: Language = Language::JAVA;

/// The language of a peer (Java: `LanguageCode`). Unknown names are read as `OTHER`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Language(pub u8);

/// The header and the body of a frame. `flag` says whether `code` is a [`RequestCode`] or a
/// [`ResponseCode`].
#[derive(Clone, Debug)]
pub struct Command {
    pub code: i32,
    pub language: Language,
    pub version: i32,
    pub opaque: i32,
    pub flag: i32,
    pub remark: Option<ByteString>,
    pub fields: ExtFields,
    pub body: Bytes,
    pub codec: HeaderCodec,
}

impl Command {
    /// A request with a typed header. The sender sets `opaque`.
    pub fn request<H: crate::request::Request>(header: &H) -> Self {
        Self::raw_request(H::CODE, header.to_fields())
    }

    pub fn raw_request(code: RequestCode, fields: ExtFields) -> Self {
        Self { code: code as i32, flag: 0, fields, ..Self::success() }
    }

    /// A response without header fields; the sender copies `opaque` from the request.
    pub fn response(code: ResponseCode) -> Self {
        Self {
            code: code as i32,
            language: LANGUAGE,
            version: VERSION,
            opaque: 0,
            flag: FLAG_RESPONSE,
            remark: None,
            fields: ExtFields::new(),
            body: Bytes::new(),
            codec: HeaderCodec::Json,
        }
    }

    pub fn success() -> Self {
        Self::response(ResponseCode::Success)
    }

    /// An error response. Clients show `remark` in their exceptions.
    pub fn error(code: ResponseCode, remark: impl Into<ByteString>) -> Self {
        Self::response(code).with_remark(remark)
    }

    pub fn with_header(mut self, header: &impl ToFields) -> Self {
        self.fields = header.to_fields();
        self
    }

    pub fn with_body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// A long remark loses its middle, because errors repeat values of their requests.
    pub fn with_remark(mut self, remark: impl Into<ByteString>) -> Self {
        let mut remark = remark.into();
        if remark.len() > REMARK_LEN_MAX {
            let (bytes, half) = (remark.as_bytes(), REMARK_LEN_MAX / 2);
            let [start, end] =
                [&bytes[..half], &bytes[bytes.len() - half..]].map(String::from_utf8_lossy);
            remark = format!("{start}…{end}").into();
        }
        self.remark = Some(remark);
        self
    }

    /// Copies a request that may have to wait, so that it does not keep the buffer that it came in.
    /// Returns the copy and the number of its bytes.
    pub fn without_frame(mut self) -> (Self, usize) {
        const FIELD_OVERHEAD_BYTES: usize = 24;
        let mut len = self.body.len() + self.remark.as_ref().map_or(0, |remark| remark.len());
        for (name, value) in std::mem::take(&mut self.fields).iter() {
            self.fields.push(name, value);
            len += FIELD_OVERHEAD_BYTES + name.len() + value.len();
        }
        self.remark = self.remark.map(|remark| String::from(&*remark).into());
        self.body = self.body.to_vec().into();
        (self, len)
    }

    /// For a request that is made of another one, and may outlive it in a queue. The result keeps at most
    /// about twice its own bytes in memory. A long body is not copied, because it is most of its frame.
    #[must_use]
    pub fn compacted(self) -> Self {
        if self.body.len() < crate::frame::REQUEST_HEADER_LEN_MAX {
            self.without_frame().0
        } else {
            self
        }
    }

    pub fn one_way(mut self) -> Self {
        self.flag |= FLAG_ONE_WAY;
        self
    }

    pub fn is_response(&self) -> bool {
        self.flag & FLAG_RESPONSE != 0
    }

    pub fn is_one_way(&self) -> bool {
        self.flag & FLAG_ONE_WAY != 0
    }

    /// Reads the typed header. The error names the field that is missing or invalid.
    pub fn header<H: FromFields>(&self) -> Result<H, DecodeFieldsError> {
        H::from_fields(&self.fields)
    }

    /// Like [`header`](Self::header), for header types that borrow their texts from the request.
    pub fn header_in_place<'a, H: serde::Deserialize<'a>>(
        &'a self,
    ) -> Result<H, DecodeFieldsError> {
        from_fields::in_place(&self.fields)
    }
}

macro_rules! languages {
    ($($name:ident = $code:literal),+ $(,)?) => {
        impl Language {
            $(pub const $name: Language = Language($code);)+

            /// The name in JSON headers.
            pub fn name(self) -> &'static str {
                match self.0 {
                    $($code => stringify!($name),)+
                    _ => "OTHER",
                }
            }

            pub fn from_name(name: &str) -> Self {
                match name {
                    $(stringify!($name) => Self::$name,)+
                    _ => Self::OTHER,
                }
            }
        }
    };
}

languages! {
    JAVA = 0, CPP = 1, DOTNET = 2, PYTHON = 3, DELPHI = 4, ERLANG = 5, RUBY = 6, OTHER = 7,
    HTTP = 8, GO = 9, PHP = 10, OMS = 11, RUST = 12, NODE_JS = 13,
}
