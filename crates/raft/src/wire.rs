//! Reading and writing of big-endian fields, with checks of the bounds.

use crate::error::FrameError;

#[derive(Debug)]
pub(crate) struct WireReader<'a>(pub &'a [u8]);

impl<'a> WireReader<'a> {
    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], FrameError> {
        self.0.split_off(..len).ok_or(FrameError::Malformed("too short"))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], FrameError> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, FrameError> {
        Ok(self.array::<1>()?[0])
    }

    pub(crate) fn u16(&mut self) -> Result<u16, FrameError> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, FrameError> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, FrameError> {
        self.array().map(u64::from_be_bytes)
    }

    pub(crate) fn bool(&mut self) -> Result<bool, FrameError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(FrameError::Malformed("neither true nor false")),
        }
    }

    /// Bytes after their length, which takes two bytes.
    pub(crate) fn short(&mut self, max: usize) -> Result<&'a [u8], FrameError> {
        let len = usize::from(self.u16()?);
        if len > max {
            return Err(FrameError::Malformed("a field is too long"));
        }
        self.take(len)
    }

    pub(crate) fn string(&mut self, max: usize) -> Result<String, FrameError> {
        let bytes = self.short(max)?.to_vec();
        String::from_utf8(bytes).map_err(|_| FrameError::Malformed("text is not UTF-8"))
    }

    pub(crate) fn end(self) -> Result<(), FrameError> {
        if self.0.is_empty() { Ok(()) } else { Err(FrameError::Malformed("too long")) }
    }
}

/// Writes the length in two bytes, then the bytes. The options are checked, so nothing longer than
/// that comes here.
pub(crate) fn put_short(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend((bytes.len() as u16).to_be_bytes());
    out.extend(bytes);
}

pub(crate) fn put_words(out: &mut Vec<u8>, words: &[u64]) {
    words.iter().for_each(|word| out.extend(word.to_be_bytes()));
}
