//! Which stores may have a master. Each restore begins an epoch of the folder, and that fences the stores of
//! all earlier epochs. No call needs a condition, because two claims of one epoch fence each other.
//!
//! ```text
//! claim/EPOCH-OFFSET-TIME.claim   this epoch starts at TIME, with a log that ends at OFFSET
//! claim/EPOCH-OFFSET-CRC.seal     this epoch has ended at this point, and all before it is copied
//! ```
//! Epoch 0 has no claim.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use skua_protocol::Millis;
use skua_store::Disk;
use tokio::sync::watch;

use crate::bucket::blocking;
use crate::error::{Result, TieredError};
use crate::name::LogPosition;
use crate::objects::ObjectClient;

const CLAIM_FOLDER: &str = "claim";
/// This file in a store's root has a [`ClaimState`], and the folder to which it refers.
const CLAIM_FILE: &str = "tieredStoreClaim";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Claim {
    pub epoch: u16,
    /// The records from this physical offset on belong to the epoch.
    pub offset: u64,
    /// Only tells two claims of one epoch apart.
    time: u64,
}

impl Claim {
    fn parse(text: &str) -> Option<Self> {
        let [epoch, offset, time] = Vec::from_iter(text.split('-'))[..] else { return None };
        let (epoch, offset) = (epoch.parse().ok()?, offset.parse().ok()?);
        Some(Self { epoch, offset, time: time.parse().ok()? })
    }

    pub(crate) async fn put(self, objects: &ObjectClient) -> Result<()> {
        objects.put_empty(CLAIM_FOLDER, &format!("{self}.claim")).await
    }

    pub(crate) async fn put_seal(self, objects: &ObjectClient, end: LogPosition) -> Result<()> {
        let name = format!("{}-{}-{:08x}.seal", self.epoch, end.offset, end.checksum);
        objects.put_empty(CLAIM_FOLDER, &name).await
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.epoch, self.offset, self.time)
    }
}

/// The claims and seals of a folder.
pub(crate) struct FolderClaims {
    claims: Vec<Claim>,
    seals: Vec<(u16, LogPosition)>,
}

impl FolderClaims {
    pub(crate) async fn list(objects: &ObjectClient) -> Result<Self> {
        let listed = objects.list_folder(CLAIM_FOLDER).await?;
        let with_suffix = |suffix| listed.iter().filter_map(move |it| it.name.strip_suffix(suffix));
        let seal = |text: &str| {
            let [epoch, offset, crc] = Vec::from_iter(text.split('-'))[..] else { return None };
            let (offset, checksum) = (offset.parse().ok()?, u32::from_str_radix(crc, 16).ok()?);
            Some((epoch.parse().ok()?, LogPosition { offset, checksum }))
        };
        Ok(Self {
            claims: with_suffix(".claim").filter_map(Claim::parse).collect(),
            seals: with_suffix(".seal").filter_map(seal).collect(),
        })
    }

    fn newest(&self) -> Claim {
        self.claims.iter().copied().max().unwrap_or_default()
    }

    /// The claim of a new epoch for a log that ends at `offset`. `known` is an epoch that has existed.
    pub(crate) fn next(&self, known: u16, offset: u64, now: Millis) -> Claim {
        let epoch = self.newest().epoch.max(known).saturating_add(1);
        Claim { epoch, offset, time: now.0.max(0) as u64 }
    }

    /// The point at which the newest epoch has ended.
    pub(crate) fn sealed_at(&self) -> Option<LogPosition> {
        self.seal_of(self.newest())
    }

    fn seal_of(&self, claim: Claim) -> Option<LogPosition> {
        self.seals.iter().filter(|(epoch, _)| *epoch == claim.epoch).map(|(_, end)| *end).max()
    }

    /// The new state of a store. One without a claim belongs to the newest epoch.
    pub(crate) fn judge(&self, state: ClaimState) -> ClaimState {
        let own = match state {
            // The restore of this store's master may not have been allowed to put its claim.
            ClaimState::Unknown if self.sealed_at().is_some() => return state,
            ClaimState::Unknown => self.newest(),
            ClaimState::Holds(own) => own,
            settled => return settled,
        };
        if self.claims.iter().any(|other| other.epoch >= own.epoch && *other != own) {
            ClaimState::Replaced
        } else if self.seal_of(own).is_some() {
            ClaimState::Sealed(own)
        } else {
            ClaimState::Holds(own)
        }
    }
}

/// The right of a store to its folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimState {
    /// The store has not seen this folder with a log of its own yet.
    Unknown,
    /// An operator wants this store to replace all others.
    Claiming,
    Holds(Claim),
    /// A trial restore has made the store. Its broker writes nothing to the object store.
    ReadOnly,
    Replaced,
    Sealed(Claim),
}

/// The file [`CLAIM_FILE`].
#[derive(Clone)]
pub(crate) struct ClaimFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    location: String,
}

impl ClaimFile {
    pub(crate) fn new(disk: &Arc<dyn Disk>, root: &Path, url: &str, folder: &str) -> Self {
        // The options of a URL can change while the folder stays.
        let location = format!("{}/{folder}", url.split('?').next().unwrap_or_default());
        Self { disk: disk.clone(), path: root.join(CLAIM_FILE), location }
    }

    pub(crate) fn read(&self) -> Result<ClaimState> {
        let Some(text) = self.disk.read_text(&self.path)? else { return Ok(ClaimState::Unknown) };
        let (line, location) = text.split_once('\n').unwrap_or((&text, ""));
        let (word, claim) = line.split_once(' ').unwrap_or((line, ""));
        Ok(match (word, Claim::parse(claim)) {
            ("holds", Some(claim)) if location.trim_end() == self.location => {
                ClaimState::Holds(claim)
            }
            ("sealed", Some(claim)) => ClaimState::Sealed(claim),
            ("claim", _) => ClaimState::Claiming,
            ("replaced", _) => ClaimState::Replaced,
            ("read-only", _) => ClaimState::ReadOnly,
            ("holds", Some(_)) => ClaimState::Unknown,
            _ => {
                return Err(TieredError::Other(format!(
                    "{} is damaged. Delete it, unless a restore has replaced this broker",
                    self.path.display()
                )));
            }
        })
    }

    pub(crate) fn write(&self, state: ClaimState) -> Result<()> {
        let line = match state {
            ClaimState::Unknown | ClaimState::Claiming => return Ok(()),
            ClaimState::Holds(claim) => format!("holds {claim}"),
            ClaimState::Sealed(claim) => format!("sealed {claim}"),
            ClaimState::Replaced => "replaced".to_owned(),
            ClaimState::ReadOnly => "read-only".to_owned(),
        };
        Ok(self.disk.replace(&self.path, format!("{line}\n{}\n", self.location).as_bytes())?)
    }

    /// Fails for a store that may serve nobody.
    pub(crate) fn check(&self, state: ClaimState) -> Result<()> {
        let cause = match state {
            ClaimState::Replaced => "a restore has replaced this broker",
            ClaimState::Sealed(_) => "the backup of this broker is sealed for a restore",
            _ => return Ok(()),
        };
        Err(TieredError::Fenced(format!(
            "{cause}, so it serves nobody. To make it a replica of the restored broker, move its store \
             away. To go on with this store instead, run `echo claim > {}`, start it, and then delete \
             that file at its other replicas",
            self.path.display()
        )))
    }
}

/// The claim of a running broker.
pub(crate) struct ClaimKeeper {
    file: ClaimFile,
    state: watch::Sender<ClaimState>,
    /// The state in the file. It is locked during a check.
    saved: tokio::sync::Mutex<ClaimState>,
    /// The monotonic time at which this run has put the claim. `i64::MAX` while the folder lacks it.
    put_at: AtomicI64,
}

impl ClaimKeeper {
    pub(crate) fn open(file: ClaimFile) -> Result<Self> {
        let state = file.read()?;
        file.check(state)?;
        Ok(Self {
            file,
            state: watch::Sender::new(state),
            saved: state.into(),
            put_at: i64::MIN.into(),
        })
    }

    pub(crate) fn state(&self) -> ClaimState {
        *self.state.borrow()
    }

    /// The default without a claim.
    pub(crate) fn claim(&self) -> Claim {
        if let ClaimState::Holds(claim) = self.state() { claim } else { Claim::default() }
    }

    /// False if the folder lacks this store's claim, or has got it from this run after the monotonic `time`.
    pub(crate) fn is_established(&self, time: Millis) -> bool {
        self.put_at.load(Ordering::Relaxed) <= time.0 && self.state() != ClaimState::Claiming
    }

    pub(crate) fn may_write(&self) -> bool {
        matches!(self.state(), ClaimState::Unknown | ClaimState::Claiming | ClaimState::Holds(_))
    }

    /// Lists the claims, and fails if this store is fenced. Puts its claim if the folder lacks that. A store
    /// joins an epoch only with a `log_end`, because an empty replica may be waiting for the restore of its
    /// master. It begins one only in a folder that `is_own`.
    pub(crate) async fn check(
        &self,
        objects: &ObjectClient,
        log_end: Option<u64>,
        is_own: bool,
    ) -> Result<()> {
        self.file.check(self.state())?;
        let mut saved = self.saved.lock().await;
        let claims = FolderClaims::list(objects).await?;
        let state = match (self.state(), log_end) {
            (ClaimState::Unknown, None) => return Ok(()),
            (ClaimState::Claiming, Some(end)) if is_own => {
                ClaimState::Holds(claims.next(0, end, objects.host.now()))
            }
            (state, _) => claims.judge(state),
        };
        let file = self.file.clone();
        // First the file, because a fenced broker starts again, perhaps without the object store.
        if state != *saved {
            match blocking(&*objects.host, move || file.write(state)).await {
                Ok(()) => *saved = state,
                Err(error) if state != self.state() => {
                    skua_coverage::warn!(%error, "the next start does not know the epoch of this store");
                }
                Err(_) => {}
            }
        }
        self.state.send_replace(state);
        self.file.check(state)?;
        let own = self.claim();
        let is_listed = own.epoch == 0 || claims.claims.contains(&own);
        if !is_listed {
            self.put_at.store(i64::MAX, Ordering::Relaxed);
        }
        // Reads must work without the right to put. The copy reports that it lacks this right.
        if self.put_at.load(Ordering::Relaxed) == i64::MAX
            && (is_listed || own.put(objects).await.is_ok())
        {
            self.put_at.store(objects.host.monotonic().0, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns when this store may serve nobody any more.
    pub(crate) async fn fenced(&self) {
        let _ = self.state.subscribe().wait_for(|state| self.file.check(*state).is_err()).await;
    }
}
