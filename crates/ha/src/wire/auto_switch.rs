//! The bytes between a master and its slave in controller mode, if one of them is a Java broker
//! (Java: `AutoSwitchHAService`). Each frame starts with a state: 1 handshake, 2 transfer.
//!
//! ```text
//! slave:  | 4 state 1 | 2 from last file | 2 learner | 8 broker id |
//! master: | 4 state 1 | 4 size | 8 end of the log | 4 last epoch | (4 epoch | 8 start)... |
//! slave:  | 4 state 2 | 8 end of its log |
//! master: | 4 state 2 | 4 size | 8 offset | 4 epoch | 8 its start | 8 confirm offset | log |
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{EPOCH_ENTRY_LEN, FRAME_LEN_MAX, put_epochs, read_epochs};
use crate::epochs::EPOCHS_MAX;
use crate::{EpochStart, Epochs, LinkError};

const STATE_HANDSHAKE: i32 = 1;
const STATE_TRANSFER: i32 = 2;

pub(crate) enum SlaveFrame {
    Handshake { from_last_file: bool, is_learner: bool, broker_id: i64 },
    Report(i64),
}

pub(crate) enum MasterFrame {
    Handshake {
        end: u64,
        epochs: Epochs,
    },
    /// The header before `size` bytes of the log.
    Transfer {
        size: usize,
        offset: i64,
        epoch: EpochStart,
        confirmed: u64,
    },
}

impl SlaveFrame {
    pub(crate) fn encode(&self) -> Bytes {
        let mut frame = BytesMut::with_capacity(16);
        match *self {
            Self::Handshake { from_last_file, is_learner, broker_id } => {
                frame.put_i32(STATE_HANDSHAKE);
                frame.put_i16(from_last_file.into());
                frame.put_i16(is_learner.into());
                frame.put_i64(broker_id);
            }
            Self::Report(offset) => {
                frame.put_i32(STATE_TRANSFER);
                frame.put_i64(offset);
            }
        }
        frame.freeze()
    }

    /// Takes the next frame from `input`; `None` if it is not complete.
    pub(crate) fn take(input: &mut BytesMut) -> Result<Option<Self>, LinkError> {
        let mut rest = &input[..];
        let frame = match rest.try_get_i32() {
            Ok(STATE_HANDSHAKE) if rest.len() >= 12 => Self::Handshake {
                from_last_file: rest.get_i16() == 1,
                is_learner: rest.get_i16() == 1,
                broker_id: rest.get_i64(),
            },
            Ok(STATE_TRANSFER) if rest.len() >= 8 => Self::Report(rest.get_i64()),
            Ok(STATE_HANDSHAKE | STATE_TRANSFER) | Err(_) => return Ok(None),
            Ok(_) => return Err(LinkError::OtherMode),
        };
        input.advance(input.len() - rest.len());
        Ok(Some(frame))
    }
}

impl MasterFrame {
    pub(crate) fn encode(&self) -> Bytes {
        let mut frame = Vec::with_capacity(36);
        match self {
            Self::Handshake { end, epochs } => {
                frame.put_i32(STATE_HANDSHAKE);
                frame.put_i32((epochs.entries().len() * EPOCH_ENTRY_LEN) as i32);
                frame.put_u64(*end);
                frame.put_i32(epochs.last().unwrap_or(-1));
                put_epochs(&mut frame, epochs.entries());
            }
            Self::Transfer { size, offset, epoch, confirmed } => {
                frame.put_i32(STATE_TRANSFER);
                frame.put_i32(*size as i32);
                frame.put_i64(*offset);
                put_epochs(&mut frame, &[*epoch]);
                frame.put_u64(*confirmed);
            }
        }
        frame.into()
    }

    /// Takes the next handshake or header from `input`; `None` if it is not complete.
    pub(crate) fn take(input: &mut BytesMut) -> Result<Option<Self>, LinkError> {
        let mut rest = &input[..];
        let (Ok(state), Ok(size)) = (rest.try_get_i32(), rest.try_get_i32()) else {
            return Ok(None);
        };
        let most =
            if state == STATE_HANDSHAKE { EPOCHS_MAX * EPOCH_ENTRY_LEN } else { FRAME_LEN_MAX };
        let checked = usize::try_from(size).ok().filter(|size| *size <= most);
        let size = checked.ok_or(LinkError::FrameSize(size))?;
        let frame = match state {
            STATE_HANDSHAKE if rest.len() >= 12 + size => {
                let (end, _last_epoch) = (rest.get_i64().max(0) as u64, rest.get_i32());
                let epochs = read_epochs(&rest[..size]);
                rest.advance(size);
                Self::Handshake { end, epochs }
            }
            STATE_TRANSFER if rest.len() >= 28 => Self::Transfer {
                size,
                offset: rest.get_i64(),
                epoch: EpochStart { epoch: rest.get_i32(), start: rest.get_u64() },
                // Java sends -1 before it has confirmed anything.
                confirmed: rest.get_i64().max(0) as u64,
            },
            STATE_HANDSHAKE | STATE_TRANSFER => return Ok(None),
            _ => return Err(LinkError::OtherMode),
        };
        input.advance(input.len() - rest.len());
        Ok(Some(frame))
    }
}
