//! Messages as a client gets them.

use std::io::{Read, Write};
use std::net::SocketAddr;

use bytes::Bytes;
use bytestring::ByteString;
use flate2::write::GzEncoder;
use flate2::{Compression, Decompress, FlushDecompress, Status};

use super::{
    BatchItems, FLAG_COMPRESSED, FLAG_COMPRESSION_LZ4, FLAG_COMPRESSION_MASK,
    FLAG_COMPRESSION_ZLIB, FLAG_COMPRESSION_ZSTD, FLAG_INNER_BATCH, FLAG_NEED_UNWRAP, PeekedRecord,
    Record, RecordError, next,
};
use crate::properties::{INNER_BASE, KEYS, Properties, TAGS, UNIQ_KEY};
use crate::units::Millis;

/// Memory that a Zstandard body may ask for at its beginning. This is the least that every decoder has to
/// support, and more than Java's clients ask for.
const ZSTD_WINDOW_MAX: u64 = 8 << 20;

/// A delivered message. Body and properties share the memory of the pull's answer.
#[derive(Clone, Debug)]
pub struct Message {
    pub topic: ByteString,
    pub queue_id: i32,
    pub queue_offset: i64,
    pub physical_offset: i64,
    /// The flag that the user has set.
    pub flag: i32,
    pub sys_flag: i32,
    pub born_timestamp: Millis,
    pub born_host: SocketAddr,
    pub store_timestamp: Millis,
    pub store_host: SocketAddr,
    pub reconsume_times: i32,
    pub prepared_transaction_offset: i64,
    /// The body as stored. [`plain_body`](Self::plain_body) decompresses it.
    pub body: Bytes,
    /// Properties in the encoding of [`crate::properties`].
    pub properties: Bytes,
}

/// Why a compressed body cannot be decompressed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("compression {0:#x} is unknown")]
    Unsupported(i32),
    #[error("the compressed body is broken")]
    Broken,
    #[error("the body is longer than {0} bytes")]
    TooLong(usize),
}

impl Message {
    /// Reads all messages of a pull's answer. Records with several messages are separated.
    pub fn decode_all(body: &Bytes) -> Result<Vec<Self>, RecordError> {
        let mut messages = Vec::new();
        let mut at = 0;
        while let PeekedRecord::Message { size } = next(&body[at..])? {
            let record = Record::parse(&body[at..at + size])?;
            at += size;
            let message = Self::of(&record, body);
            if message.sys_flag & FLAG_NEED_UNWRAP != 0 && message.sys_flag & FLAG_INNER_BATCH != 0
            {
                message.unwrap_into(&mut messages)?;
            } else {
                messages.push(message);
            }
        }
        Ok(messages)
    }

    fn of(record: &Record<'_>, shared: &Bytes) -> Self {
        Self {
            topic: record.topic().into(),
            queue_id: record.queue_id(),
            queue_offset: record.queue_offset(),
            physical_offset: record.physical_offset(),
            flag: record.flag(),
            sys_flag: record.sys_flag(),
            born_timestamp: record.born_timestamp(),
            born_host: record.born_host(),
            store_timestamp: record.store_timestamp(),
            store_host: record.store_host(),
            reconsume_times: record.reconsume_times(),
            prepared_transaction_offset: record.prepared_transaction_offset(),
            body: shared.slice_ref(record.body()),
            properties: shared.slice_ref(record.properties().encoded()),
        }
    }

    fn unwrap_into(self, messages: &mut Vec<Self>) -> Result<(), RecordError> {
        let base = self.property(INNER_BASE).and_then(|base| base.parse().ok());
        let base: i64 = base.unwrap_or(self.queue_offset);
        for (item, index) in BatchItems::new(&self.body).zip(0i64..) {
            let item = item?;
            messages.push(Self {
                flag: item.flag,
                sys_flag: self.sys_flag & !(FLAG_NEED_UNWRAP | FLAG_INNER_BATCH),
                queue_offset: base.saturating_add(index),
                body: self.body.slice_ref(item.body),
                properties: self.body.slice_ref(item.properties.encoded()),
                ..self.clone()
            });
        }
        Ok(())
    }

    pub fn properties(&self) -> Properties<'_> {
        Properties::new(&self.properties)
    }

    pub fn property(&self, name: &str) -> Option<&str> {
        self.properties().get(name)
    }

    pub fn tags(&self) -> Option<&str> {
        self.property(TAGS)
    }

    pub fn keys(&self) -> Option<&str> {
        self.property(KEYS)
    }

    pub fn unique_id(&self) -> Option<&str> {
        self.property(UNIQ_KEY)
    }

    /// The id that has the store host and the physical offset.
    pub fn offset_id(&self) -> String {
        let offset = crate::PhysicalOffset(self.physical_offset as u64);
        crate::message_id::offset_id(self.store_host, offset).into()
    }

    /// The body after decompression by any of Java's three algorithms. Returns an error if it has more than
    /// `len_max` bytes.
    pub fn plain_body(&self, len_max: usize) -> Result<Bytes, BodyError> {
        if self.sys_flag & FLAG_COMPRESSED == 0 {
            return Ok(self.body.clone());
        }
        let Some(decoder) = self.decoder()? else {
            return inflate(&self.body, len_max).map(Bytes::from);
        };
        let mut plain = Vec::new();
        decoder.take(len_max as u64 + 1).read_to_end(&mut plain).map_err(|_| BodyError::Broken)?;
        if plain.len() > len_max {
            return Err(BodyError::TooLong(len_max));
        }
        Ok(plain.into())
    }

    /// A compressed body as zlib or gzip. Converts LZ4 and Zstandard to gzip in small steps. Returns an
    /// error if that reads more than `plain_len_max` bytes, or writes more than `len_max` bytes.
    pub fn deflated_body(&self, plain_len_max: usize, len_max: usize) -> Result<Bytes, BodyError> {
        let Some(mut decoder) = self.decoder()? else { return Ok(self.body.clone()) };
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let (mut step, mut plain_len) = (vec![0; 64 << 10], 0);
        while let len @ 1.. = decoder.read(&mut step).map_err(|_| BodyError::Broken)? {
            encoder.write_all(&step[..len]).expect("a vector grows");
            plain_len += len;
            if plain_len > plain_len_max {
                return Err(BodyError::TooLong(plain_len_max));
            }
            if encoder.get_ref().len() > len_max {
                return Err(BodyError::TooLong(len_max));
            }
        }
        Ok(encoder.finish().expect("a vector grows").into())
    }

    /// Reads a compressed body. `None` if its format is zlib.
    fn decoder(&self) -> Result<Option<Box<dyn Read + '_>>, BodyError> {
        use ruzstd::decoding::StreamingDecoder;
        let body = &self.body[..];
        Ok(match self.sys_flag & FLAG_COMPRESSION_MASK {
            0 | FLAG_COMPRESSION_ZLIB => None,
            FLAG_COMPRESSION_LZ4 => Some(Box::new(lz4_flex::frame::FrameDecoder::new(body))),
            FLAG_COMPRESSION_ZSTD => {
                let decoder = StreamingDecoder::new_with_max_window_size(body, ZSTD_WINDOW_MAX);
                Some(Box::new(decoder.map_err(|_| BodyError::Broken)?))
            }
            other => return Err(BodyError::Unsupported(other)),
        })
    }
}

/// Decompresses zlib data. Returns an error if the result has more than `len_max` bytes.
pub(crate) fn inflate(compressed: &[u8], len_max: usize) -> Result<Vec<u8>, BodyError> {
    const DECOMPRESS_CHUNK_BYTES: usize = 64 * 1024;
    let mut inflater = Decompress::new(true);
    let mut out = Vec::new();
    loop {
        let rest = &compressed[inflater.total_in() as usize..];
        out.reserve(DECOMPRESS_CHUNK_BYTES.min(compressed.len().saturating_mul(4).max(64)));
        let before = (inflater.total_in(), inflater.total_out());
        let status = inflater
            .decompress_vec(rest, &mut out, FlushDecompress::None)
            .map_err(|_| BodyError::Broken)?;
        if out.len() > len_max {
            return Err(BodyError::TooLong(len_max));
        }
        match status {
            Status::StreamEnd => return Ok(out),
            // There is room but no progress, so the input is incomplete.
            _ if before == (inflater.total_in(), inflater.total_out()) => {
                return Err(BodyError::Broken);
            }
            _ => {}
        }
    }
}
