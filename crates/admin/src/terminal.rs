//! Makes output safe for a terminal, because names can contain control characters.

use std::io::{self, Write};

/// Writes text with its control characters shown, but for line ends and tabs.
pub(crate) struct EscapingWriter<W>(pub W);

impl<W: Write> Write for EscapingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let is_harmless = |byte: &u8| *byte >= b' ' && *byte != 0x7f || b"\n\t".contains(byte);
        let mut rest = bytes;
        while let Some(at) = rest.iter().position(|byte| !is_harmless(byte)) {
            self.0.write_all(&rest[..at])?;
            write!(self.0, "\\x{:02x}", rest[at])?;
            rest = &rest[at + 1..];
        }
        self.0.write_all(rest)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_does_not_command_the_terminal() {
        let mut out = Vec::new();
        write!(EscapingWriter(&mut out), "é\tname\x1b[2J\r\x7f\n").expect("memory");
        assert_eq!(out, "é\tname\\x1b[2J\\x0d\\x7f\n".as_bytes());
    }
}
