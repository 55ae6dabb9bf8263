//! Coverage marks and planted mistakes. They show what the random search reaches and finds.
//!
//! Each branch that gives up, falls back or repairs has a mark, as in TigerBeetle and FoundationDB. Most
//! of these branches write a log line, so the log macros here are marks too. A release build has neither
//! marks nor mistakes.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};

#[doc(hidden)]
pub use linkme;

/// All marks of this program. The linker collects them, so the list also has those that never run.
#[linkme::distributed_slice]
pub static MARKS: [Mark];

/// One branch of the product.
pub struct Mark {
    pub file: &'static str,
    pub line: u32,
    /// The arguments of the macro, as source text.
    pub text: &'static str,
    is_reached: AtomicBool,
}

impl Mark {
    #[doc(hidden)]
    pub const fn new(file: &'static str, line: u32, text: &'static str) -> Self {
        Self { file, line, text, is_reached: AtomicBool::new(false) }
    }

    #[doc(hidden)]
    pub fn reach(&self) {
        self.is_reached.store(true, Ordering::Relaxed);
    }

    /// True if any thread of this process has run the branch.
    pub fn is_reached(&self) -> bool {
        self.is_reached.load(Ordering::Relaxed)
    }
}

/// Marks a branch that writes no log line. The argument describes the branch.
#[cfg(debug_assertions)]
#[macro_export]
macro_rules! mark {
    ($($text:tt)+) => {{
        #[$crate::linkme::distributed_slice($crate::MARKS)]
        #[linkme(crate = $crate::linkme)]
        static MARK: $crate::Mark = $crate::Mark::new(file!(), line!(), stringify!($($text)+));
        MARK.reach();
    }};
}

/// Does nothing in a release build.
#[cfg(not(debug_assertions))]
#[macro_export]
macro_rules! mark {
    ($($text:tt)+) => {{}};
}

#[doc(hidden)]
#[macro_export]
macro_rules! event {
    ($level:ident, $($line:tt)+) => {{
        $crate::mark!($($line)+);
        ::tracing::event!(target: module_path!(), ::tracing::Level::$level, $($line)+)
    }};
}

/// `tracing::error!` with a mark.
#[macro_export]
macro_rules! error {
    ($($line:tt)+) => { $crate::event!(ERROR, $($line)+) };
}

/// `tracing::warn!` with a mark.
#[macro_export]
macro_rules! warn {
    ($($line:tt)+) => { $crate::event!(WARN, $($line)+) };
}

/// `tracing::info!` with a mark.
#[macro_export]
macro_rules! info {
    ($($line:tt)+) => { $crate::event!(INFO, $($line)+) };
}

/// `tracing::debug!` with a mark.
#[macro_export]
macro_rules! debug {
    ($($line:tt)+) => { $crate::event!(DEBUG, $($line)+) };
}

/// A fault that Skua 0.3.0 had. Tests bring it back, to show that they would find it.
///
/// Add one only if the test cannot cause the mistake from outside, by the disk or the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PastBug {
    /// A master without a lease counts the checks of transactions.
    ChecksWithoutLease,
    /// Under steady traffic, no segment says where a restore must begin.
    SegmentsLackRestoreStart,
    /// A shorter retention time deletes objects at once.
    NoRetentionGrace,
    /// A broker writes to the folder of another cluster.
    NoFolderOwner,
    /// The deletion of a name that is too long for the disk blocks all later ones.
    DeletionBlocksOthers,
}

thread_local! {
    static PLANTED: Cell<Option<PastBug>> = {
        // The test of hostile input runs the server in a process of its own.
        let is_set = std::env::var_os("PAST_BUG").is_some_and(|it| it == "DeletionBlocksOthers");
        Cell::new(is_set.then_some(PastBug::DeletionBlocksOthers))
    };
}

impl PastBug {
    /// Chooses the fault that the code in this thread has from now on.
    pub fn plant(bug: Option<Self>) {
        PLANTED.set(bug);
    }

    /// Always false in a release build.
    #[inline]
    pub fn is_planted(self) -> bool {
        cfg!(debug_assertions) && PLANTED.get() == Some(self)
    }
}
