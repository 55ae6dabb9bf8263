//! Makes one member the whole group, for a group that has lost most of its members for good.

use std::sync::Arc;

use skua_store::Disk;

use crate::error::OpenError;
use crate::frame::NO_ORIGIN;
use crate::index::RaftIndex;
use crate::members::Membership;
use crate::options::{RaftOptions, hash};
use crate::state::{Loss, StateFile};

/// The log of the member that is now the whole group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredMember {
    /// The number of the last entry. Entries after it that the others had committed are lost.
    pub last: u64,
    /// The last entry that this member knew to be committed. The entries after it now count as
    /// committed, too.
    pub known: u64,
    /// The member may have lost acknowledged entries in a power cut before.
    pub was_suspect: bool,
}

/// Makes a member the only member of its group. Its broker must not be running.
///
/// Messages that the others had acknowledged and this member does not have are lost, and nobody can
/// count them. This member ignores the other old members from now on. Before they start again,
/// empty their directories and add them as new members.
pub fn restore_single_member(
    options: &RaftOptions,
    disk: &Arc<dyn Disk>,
) -> Result<RestoredMember, OpenError> {
    options.check()?;
    let root = &options.root;
    let lock_path = root.join("lock");
    let refuse = |cause: &str| {
        let (path, cause) = (StateFile::path(root), cause.to_owned());
        Err(OpenError::Broken { path, cause })
    };
    let Some(_lock) = disk.lock(&lock_path)? else {
        return refuse("the broker is running");
    };
    let Some((mut file, mut state)) = StateFile::read(disk, root)? else {
        return refuse("this directory has no group yet");
    };
    crate::group::check_owner(options, &state)?;
    if state.copying {
        return refuse("its log is an incomplete copy");
    }
    let index = RaftIndex::open(Arc::clone(disk), options, state.base)?;
    let sole = RestoredMember {
        last: index.last(),
        known: state.committed.min(index.last()),
        was_suspect: state.loss != Loss::None,
    };
    let own: Vec<_> = options.peers.iter().filter(|peer| peer.id == options.id).cloned().collect();
    state.members = Membership::of(&own);
    state.first_members = state.members.clone();
    // Changes in the log are about members that are gone.
    state.members_at = index.last();
    let ids = [state.origin, state.term, state.incarnation, options.id.0].map(u64::to_be_bytes);
    state.origin = hash(&[b"sole", &ids.concat()]).clamp(1, NO_ORIGIN - 1);
    state.term += 1;
    (state.vote, state.floor) = (0, (0, 0));
    state.loss = Loss::None;
    file.write(&state, true)?;
    Ok(sole)
}
