//! The tests of this crate: files, crashes and damage.

mod behaviour;
mod clock;
mod common;
mod compaction;
mod corruption;
mod crash;
mod cut;
mod damage;
mod deletion;
mod flush;
mod folders;
mod golden;
mod index;
mod multi_dispatch;
mod replica;
mod retention;
mod roll;
mod scale;
mod timers;
mod watermark;
