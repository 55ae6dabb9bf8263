//! The costs of an object store, as Markdown tables: rates, requests, bytes and memory. The
//! files have their default size. This needs a quiet machine, 6 GB of disk and about six minutes:
//!
//! ```text
//! ./test figures tiered_figures
//! ```
//!
//! - `TIERED_ROUNDS` (8): the rounds of sends. Each has new brokers.
//! - `S3_PERCENT` (20): the share of one core that the S3 server gets in these rounds.
//! - `S3_SCHEME` (`https`): with `http`, the broker signs the content of each put.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};

use serde_json::Value;
use skua_interop::{
    Broker, Kind, Namesrv, Process, RawClient, S3Server, Scene, Tuning, skua, tiered, wait_until,
};
use skua_seeds::number;

const MIB: f64 = 1024.0 * 1024.0;
const FILE_SIZE: u64 = 1 << 30;
/// The messages of the topic `rare`. The topic `usual` gets 99 times as many in the same time, and
/// both together nearly fill one file of the log.
const RARE: u64 = 8000;
/// The copy counts as complete with this lag, because the open end is copied only every 30 s.
const BEHIND_BYTES_MAX: u64 = 32 << 20;

/// The brokers of a round take so many turns of half a second. Longer turns would be compared at
/// different speeds of a shared machine.
const TURNS: usize = 15;

/// A cgroup that limits processor time. It is removed when the value is dropped.
struct Cgroup(PathBuf);

impl Cgroup {
    /// Holds a process at `percent` of one core. Returns `None` if this machine does not allow it.
    fn hold(process: u32, percent: u64) -> Option<Self> {
        let version_1 = Path::new("/sys/fs/cgroup/cpu");
        // Both versions have a period of 100 ms.
        let (parent, quota_file) = if version_1.is_dir() {
            (version_1, "cpu.cfs_quota_us")
        } else {
            (Path::new("/sys/fs/cgroup"), "cpu.max")
        };
        let group = Self(parent.join(format!("skua-s3-{process}")));
        fs::create_dir(&group.0).ok()?;
        // The kernel makes the files of a real cgroup itself.
        fs::metadata(group.0.join(quota_file)).ok()?;
        fs::write(group.0.join(quota_file), (percent * 1000).to_string()).ok()?;
        fs::write(group.0.join("cgroup.procs"), process.to_string()).ok()?;
        Some(group)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

/// Gives all threads of a process the lowest priority. Later threads inherit it.
fn renice(process: u32) {
    let threads = fs::read_dir(format!("/proc/{process}/task")).expect("it runs").flatten();
    let mut command = Command::new("renice");
    command.args(["-n", "19", "-p"]).args(threads.map(|it| it.file_name()));
    command.output().expect("renice runs");
}

/// A new broker, with or without an S3 server. The cgroup is dropped after its process.
struct Site {
    broker: Broker,
    namesrv: Namesrv,
    s3: Option<S3Server>,
    busy_loop: Option<Process>,
    cgroup: Option<Cgroup>,
    client: RawClient,
    scene: Scene,
}

impl Site {
    fn start(copies: bool, more: &[&'static str]) -> Self {
        let scene = Scene::new();
        let scheme = env::var("S3_SCHEME").unwrap_or("https".to_owned());
        let s3 = copies.then(|| S3Server::start(&scene, &scheme));
        let mut keys = format!("mappedFileSizeCommitLog={FILE_SIZE}");
        if let Some(s3) = &s3 {
            keys += &format!("\ntieredStoreUrl={}", s3.url(S3Server::BUCKET));
        }
        let keys: &'static str = keys.leak();
        let tuning = Tuning { settings: [&[keys][..], more].concat(), java_options: None };
        let namesrv = Namesrv::start(&scene, Kind::Skua);
        let mut broker = Broker::start_tuned(&scene, Kind::Skua, "broker-a", &namesrv.addr, tuning);
        broker.wait_registered();
        let client = RawClient::new(&broker.addr);
        Self { broker, namesrv, s3, busy_loop: None, cgroup: None, client, scene }
    }

    /// Runs `skua bench LOAD`, and returns its report. Bodies have 1 KiB.
    fn bench(&self, load: &str) -> Value {
        let words = format!("bench {load} --json -n {} -i 64 --timeout 30", self.namesrv.addr);
        let output = skua().args(words.split(' ')).output().expect("skua runs");
        serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|e| panic!("{words}: {e}: {output:?}"))
    }

    /// Reads a topic from its beginning. Checks that it has as many messages as the report `sent`.
    fn consume(&self, topic: &str, sent: &Value) -> Value {
        let report = self.bench(&format!("consume -t {topic} -w 0 --count {}", u32::MAX));
        assert_eq!(report["messages"], sent["messages"], "{report}");
        report
    }

    /// The broker, and the process beside it.
    fn processes(&self) -> impl Iterator<Item = &Process> {
        let s3 = self.s3.iter().map(|s3| &s3.process);
        [&self.broker.process].into_iter().chain(s3).chain(&self.busy_loop)
    }

    fn log_end(&self) -> u64 {
        self.client.runtime_info("commitLogMaxOffset").parse().expect("a number")
    }

    fn behind_bytes(&self) -> u64 {
        tiered::state(&self.client).behind_bytes.expect("a master has this")
    }

    /// The processor time of the broker so far.
    fn cpu_seconds(&self) -> f64 {
        let path = format!("/proc/{}/stat", self.broker.process.id());
        let stat = fs::read_to_string(path).expect("it runs");
        // User and system time are the fields 14 and 15, in hundredths. The name is field 2.
        let fields = stat.rsplit(')').next().expect("a name").split_whitespace();
        fields.skip(11).take(2).map(|it| it.parse::<f64>().expect("a number")).sum::<f64>() / 100.0
    }

    /// Runs `work`. Also returns the broker's peak of anonymous memory in this time, in MiB.
    fn with_peak_memory<T: Send>(&self, work: impl FnOnce() -> T + Send) -> (T, f64) {
        let path = format!("/proc/{}/status", self.broker.process.id());
        thread::scope(|threads| {
            let (worker, mut peak_kib) = (threads.spawn(work), 0_u64);
            while !worker.is_finished() {
                let status = fs::read_to_string(&path).unwrap_or_default();
                let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
                let kib = line.and_then(|it| it.trim().trim_end_matches(" kB").parse::<u64>().ok());
                peak_kib = peak_kib.max(kib.unwrap_or(0));
                thread::sleep(Duration::from_millis(20));
            }
            (worker.join().expect("the measurement"), peak_kib as f64 / 1024.0)
        })
    }
}

fn field(report: &Value, name: &str) -> f64 {
    report[name].as_f64().unwrap_or_else(|| panic!("no {name} in {report}"))
}

/// The process that runs beside the broker and its producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Beside {
    Nothing,
    /// It takes the S3 server's share, because a real object store needs no processor of the broker.
    BusyLoop,
    S3Server,
}

/// A broker in a round of sends. Its processes stand still between its turns, because a copy that
/// catches up would take processor time from another broker.
struct Trial {
    site: Site,
    beside: Beside,
    /// How the process beside the broker is limited.
    limit: String,
    rates: Vec<f64>,
    peak_mib: f64,
}

impl Trial {
    fn start(beside: Beside) -> Self {
        let mut site = Site::start(beside == Beside::S3Server, &[]);
        if beside == Beside::BusyLoop {
            let mut command = Command::new("sh");
            command.args(["-c", "while :; do :; done"]);
            site.busy_loop = Some(Process::start(&mut command, site.scene.unused("loop.log")));
        }
        let (percent, mut limit) = (number("S3_PERCENT").unwrap_or(20), String::new());
        let process = site.processes().nth(1).map(Process::id);
        if let Some(process) = process {
            site.cgroup = Cgroup::hold(process, percent);
            limit = format!(", {percent} % of a core");
            if site.cgroup.is_none() {
                renice(process);
                limit = ", nice 19".to_owned();
            }
        }
        site.bench("produce -t usual -w 0 -d 1");
        site.processes().for_each(Process::freeze);
        Self { site, beside, limit, rates: Vec::new(), peak_mib: 0.0 }
    }

    /// Sends as fast as possible.
    fn take_turn(&mut self) {
        let site = &self.site;
        site.processes().for_each(Process::thaw);
        let (report, mib) = site.with_peak_memory(|| site.bench("produce -t usual -w 0 -d 0.5"));
        site.processes().for_each(Process::freeze);
        self.rates.push(field(&report, "messagesPerSecond"));
        self.peak_mib = self.peak_mib.max(mib);
    }

    /// Prints a row, and returns the mean rate.
    fn finish(self, round: u64) -> f64 {
        let Self { site, beside, limit, rates, peak_mib } = self;
        site.processes().for_each(Process::thaw);
        let log = site.log_end() as f64 / MIB;
        let copied = if site.s3.is_some() { log - site.behind_bytes() as f64 / MIB } else { 0.0 };
        let rate = mean(&rates);
        println!(
            "| {round} | {beside:?}{limit} | {rate:.0} | {log:.0} | {copied:.0} | {peak_mib:.0} |"
        );
        rate
    }
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

/// The mean and its standard error.
fn with_error(values: &[f64]) -> String {
    let squares: Vec<_> = values.iter().map(|it| (it - mean(values)).powi(2)).collect();
    format!("{:.3} ± {:.3}", mean(values), (mean(&squares) / (values.len() - 1) as f64).sqrt())
}

fn send_rates() {
    println!(
        "\n| round | beside the broker | sends/s | log MiB | copied MiB | peak anonymous MiB |\n\
         |---|---|---|---|---|---|"
    );
    let (mut of_whole_machine, mut of_same_share) = (Vec::new(), Vec::new());
    for round in 1..=number("TIERED_ROUNDS").unwrap_or(8) {
        let mut all = [Beside::Nothing, Beside::BusyLoop, Beside::S3Server].map(Trial::start);
        for turn in 0..TURNS {
            (0..all.len()).for_each(|nth| all[(turn + nth) % all.len()].take_turn());
        }
        let [alone, with_loop, with_copy] = all.map(|it| it.finish(round));
        of_whole_machine.push(with_copy / alone);
        of_same_share.push(with_copy / with_loop);
    }
    println!(
        "\nThe send rate with copying is {} of the rate without, on the same share of the processors. \
         It is {} of the rate on the whole machine.",
        with_error(&of_same_share),
        with_error(&of_whole_machine)
    );
}

/// Writes two topics and then so much that their file may be deleted. Then reads both topics. The
/// S3 server has no limit here, so that the run ends soon.
fn write_and_read(site: &Site) {
    let copies = site.s3.is_some();
    let row = |what: &str, value: String| println!("| {what} | {value} |");
    let produce = |topic: &str, share: u64| {
        let (rate, count) = (share * 1000, share * RARE);
        site.bench(&format!("produce -t {topic} -w 0 --rate {rate} --count {count}"))
    };
    let (usual, rare) = thread::scope(|threads| {
        let rare = threads.spawn(|| produce("rare", 1));
        (produce("usual", 99), rare.join().expect("a report"))
    });
    // The newest closed file always stays on the disk.
    let end_of_topics = site.log_end();
    while site.log_end() <= (end_of_topics.div_ceil(FILE_SIZE) + 1) * FILE_SIZE {
        site.bench("produce -t filler -w 0 --count 100000");
    }
    if copies {
        wait_until("the copy", Duration::from_secs(300), || {
            // Each question costs the broker processor time, which is measured here.
            thread::sleep(Duration::from_millis(500));
            (site.behind_bytes() <= BEHIND_BYTES_MAX).then_some(())
        });
        tiered::wait_gone_from_disk(&site.broker, end_of_topics as i64 - 1);
        // The master reads its last segments back, and that must not count as a consumer's download.
        wait_until("the checks of the copy", Duration::from_secs(300), || {
            let gets = || tiered::state(&site.client).requests.gets;
            let before = gets();
            thread::sleep(Duration::from_secs(2));
            (gets() == before).then_some(())
        });
    }
    let gib = |bytes: u64| bytes as f64 / MIB / 1024.0;
    let cpu = site.cpu_seconds() / gib(site.log_end());
    row("processor seconds of the broker for each GiB of log", format!("{cpu:.2}"));
    if copies {
        let copied = gib(site.log_end() - site.behind_bytes());
        let all = tiered::state(&site.client).requests;
        let [puts, gets, lists, deletes] =
            [all.puts, all.gets, all.lists, all.deletes].map(|count| count as f64 / copied);
        let requests =
            format!("{puts:.0} puts, {gets:.0} gets, {lists:.0} lists, {deletes:.0} deletes");
        row("requests for each copied GiB", requests);
        let [up, down] = [all.upload_bytes, all.download_bytes].map(|it| it as f64 / MIB / copied);
        row("bytes for each copied GiB", format!("{up:.0} MiB up, {down:.0} MiB down"));
    }

    // The rare topic comes first, so that the cache is empty.
    for (topic, share, sent) in [("rare", 1, &rare), ("usual", 99, &usual)] {
        let requests = || copies.then(|| tiered::state(&site.client).requests);
        let (before, report, after) = (requests(), site.consume(topic, sent), requests());
        let what = format!("consumer of a topic with {share} % of the traffic");
        let [rate, megabytes] =
            ["messagesPerSecond", "megabytesPerSecond"].map(|name| field(&report, name));
        row(&what, format!("{rate:.0} messages/s, {megabytes:.0} MB/s"));
        if let (Some(before), Some(after)) = (before, after) {
            let read = field(&report, "messages") * field(&report, "messageBytes") / MIB;
            let down = (after.download_bytes - before.download_bytes) as f64 / MIB;
            let gets = after.gets - before.gets;
            row("its downloads", format!("{down:.1} MiB in {gets} gets, for {read:.1} MiB read"));
        }
    }
}

#[test]
#[ignore = "a long measurement; `./test figures` runs it"]
fn rates_requests_and_memory_with_and_without_an_object_store() {
    send_rates();
    for (copies, title, more) in [
        (false, "without an object store", &[][..]),
        (true, "only the object store has the topics", &[tiered::EXPIRE_AT_ONCE][..]),
    ] {
        println!("\n| {title} | |\n|---|---|");
        let site = Site::start(copies, more);
        let ((), memory) = site.with_peak_memory(|| write_and_read(&site));
        println!("| peak anonymous memory of the broker | {memory:.0} MiB |");
    }
}
