//! Reads from the disk. The server is restarted, and while it is stopped its files are removed from
//! the page cache.

use std::fs::{self, File};
use std::path::Path;
use std::{io, thread};

use rustix::fs::{Advice, fadvise};

use super::counted;
use crate::args::Args;
use crate::generator::{SendOptions, bench, number, report};
use crate::metrics::Run;
use crate::servers::Cluster;

const TOPIC: &str = "cold";
const COLD_QUEUES: u32 = 256;
/// Bytes of the messages that are read.
const COLD_BYTES: u64 = 400 * 1024 * 1024;
/// Bytes of a message of 1 KiB in the commit log.
const RECORD_BYTES: u64 = 1024 + 150;
/// Bytes of later messages. They are needed because a server reads its last files of 64 MiB when it
/// starts.
const PADDING_BYTES: u64 = 320 * 1024 * 1024;
/// Pulls per second of the reader that runs during sends, and messages of each pull. They are
/// fixed, so that all servers read the same number of messages.
const READER_PULLS: u64 = 1000;
const READER_BATCH: u64 = 32;
/// Longest load after each start for Java's compiler.
const RESTART_WARM_UP_SECONDS: u32 = 10;

impl Cluster {
    pub(crate) fn cold(&mut self, pulls: u32, args: &Args) -> Run {
        let count = (COLD_BYTES / RECORD_BYTES).to_string();
        self.make_cold(&count, args);
        let pace = ["--count", &count, "--warm-up", "0"];
        let report = self.consume(TOPIC, pulls, &pace);
        counted(&report, number(&report["messages"]))
    }

    /// Sends with 64 in flight, with or without a reader of old messages.
    pub(crate) fn beside_reader(&mut self, reader: bool, args: &Args) -> Run {
        let needed = u64::from(args.seconds + args.warm_up + 1) * READER_PULLS * READER_BATCH;
        let count = needed.max(COLD_BYTES / RECORD_BYTES).to_string();
        self.make_cold(&count, args);
        let consumer = reader.then(|| {
            let mut consumer = bench("consume", &["-n", &self.namesrv.addr], TOPIC);
            consumer.args(["-i", "8", "--rate", &READER_PULLS.to_string(), "--warm-up", "0"]);
            consumer.args(["--duration", &(args.seconds + args.warm_up).to_string()]);
            thread::spawn(move || report(consumer))
        });
        let run = self.send("send", SendOptions::plain(64), args);
        let read = consumer.map(|consumer| {
            let report = consumer.join().expect("the reader's thread");
            number(&report["messagesPerSecond"])
        });
        Run { value: read, ..run }
    }

    /// Makes sure that topic [`TOPIC`] has `count` messages and that none of them is in memory.
    fn make_cold(&mut self, count: &str, args: &Args) {
        let sends = SendOptions { queues: COLD_QUEUES, ..SendOptions::plain(256) };
        if self.fill(TOPIC, sends, count, &[]) {
            let after = (PADDING_BYTES / (65_536 + 150)).to_string();
            self.produce(
                "after",
                SendOptions { size: 65_536, ..SendOptions::plain(16) },
                &["--count", &after, "--warm-up", "0"],
            );
        }
        let broker = &mut self.brokers[0];
        broker.stop();
        drop_pages(&broker.store()).expect("the files of the store");
        broker.launch_again();
        broker.wait_registered();
        self.warm_up(args.java_warm_up.min(RESTART_WARM_UP_SECONDS));
    }
}

/// Syncs the files of a folder and removes them from the page cache.
pub(crate) fn drop_pages(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            drop_pages(&path)?;
        } else {
            let file = File::open(&path)?;
            file.sync_all()?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}
