//! A group of brokers that elects its master and loses no acknowledged message. The library `raft`
//! makes the decisions. The commit log is the Raft log.
//!
//! This crate has no socket, no thread and no clock. [`RaftNode`] is one member as a value. Its owner
//! calls the group from one thread at a time and carries out the effects that the group returns:
//!
//! ```text
//! skua_raft::prepare_store(disk.clone(), &options, &mut store_options)?;
//! let store = StoreControl::new(Store::open(store_options, ..)?);
//! let mut group = Group::open(options, disk, store, now)?;
//! store.on_round(wake the owner);                // which then calls group.log_grew()
//! loop {
//!     every `tick_ms`:                         group.tick()?
//!     a frame came:                            group.receive(from, &frame)?
//!     the store has grown:                     group.log_grew()?
//!     a sync has finished:                     group.synced(number)?
//!     the connection that brought a peer's
//!     frames has ended:                        group.peer_disconnected(peer)
//!     for effect in group.effects() {
//!         Effect::Send { to, frame }  => send to that peer; drop the frame if its queue is full
//!         Effect::Sync { number }     => on another thread `store.flush_now()`, then
//!                                        `synced(number)` here, in the order of the numbers;
//!                                        the last number stands for all before it
//!         Effect::Read(read)          => on another thread `read.run(&store)`, then
//!                                        `read_done(read)` here
//!         Effect::Role(role)          => change the broker's role at once
//!         Effect::Committed(offset)   => `store.dispatch_inline()`, after all other effects
//!     }
//! }
//! ```
//!
//! - **Sends.** Connections append with `Store::append_only`. The store refuses with
//!   `AppendError::Copy` while this member does not lead. A message is safe when
//!   `store.confirmed_when(receipt.end, receipt.epoch)` is ready. The error `Unconfirmed` means
//!   that this member lost the leadership first; then nobody can say whether the message is kept.
//! - **Answers that write no entry**, such as a consumer's offset:
//!   `store.confirm_leadership(epoch)` is ready when a majority has said, after the question, that
//!   it knows no later leader. One round of frames answers all who ask in the meantime.
//! - **Readers** see the log only up to the confirmed offset, because dispatch stops there.
//! - **Errors** that a method returns are final: the process must end and name the cause. A panic
//!   in the library must end the process, too.
//! - **Frames** are self-contained. On a stream, [`frame_len`] reads the length of a frame from its
//!   first [`FRAME_HEADER_LEN`] bytes. Frames may be lost, late, out of order or doubled. Frames from an
//!   earlier run of a peer are dropped. The peer port is for a trusted network.
//!
//! Read next: `group.rs` for the calls, `group/ready.rs` for the order of the steps,
//! `group/open.rs` for the start, `group/origin.rs` for the group's identity, `group/leader.rs` for new
//! entries, `group/snapshot.rs` for filling a new member, and `index.rs`, `state.rs` and `conf_change.rs` for
//! the files under `raft/`.

mod cold_read;
mod conf_change;
mod dirty;
mod error;
mod frame;
mod group;
mod index;
mod log;
mod log_chunk;
mod logger;
mod members;
mod options;
mod restore;
mod slot;
mod state;
mod status;
mod wire;

pub use cold_read::LogRead;
pub use error::{ChangeError, FrameError, GroupError, OpenError};
pub use frame::{FRAME_HEADER_LEN, OutgoingFrame, frame_len, is_append_or_heartbeat};
pub use group::{RaftEffect, RaftNode, SenderKind, prepare_store};
pub use members::MembershipChange;
pub use options::{IN_FLIGHT_BYTES_MAX, LostWrites, Peer, PeerId, RaftOptions};
pub use restore::{RestoredMember, restore_single_member};
pub use state::saved_origin;
pub use status::{PeerStatus, RaftNodeStatus, RaftRole};
