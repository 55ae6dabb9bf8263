//! The results as a table and as JSON.

use std::fmt::Write;

use serde::Serialize;
use serde_json::{Value, json};

use crate::meter::Throughput;

/// The rate of appends, or of a bare loop.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct AppendRate {
    #[serde(rename = "bodyBytes")]
    pub size: usize,
    pub writers: usize,
    pub sync: bool,
    #[serde(flatten)]
    pub speed: Throughput,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct ReadRate {
    pub random: bool,
    pub cold: bool,
    #[serde(flatten)]
    pub speed: Throughput,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SendLatencies {
    pub count: u64,
    pub p50_us: f64,
    pub p99_us: f64,
    pub p999_us: f64,
    pub read_bytes_per_second: f64,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct StartupResult {
    pub killed: bool,
    pub records: u64,
    pub bytes: u64,
    pub seconds: f64,
}

/// The resources that a store with many queues uses after one step.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResourceUsage {
    pub step: &'static str,
    pub seconds: f64,
    /// Memory that is not pages of files, and memory that is.
    pub anonymous_mib: f64,
    pub file_mib: f64,
    /// Open descriptors, and how many of them are files of the store.
    pub descriptors: usize,
    pub store_files: usize,
    pub mappings: usize,
}

pub(crate) fn states(states: &[ResourceUsage], as_json: bool) -> String {
    if as_json {
        return format!("{}\n", json!(states));
    }
    let mut text = format!(
        "{:<32} {:>8} {:>14} {:>10} {:>12} {:>12} {:>9}\n",
        "step", "seconds", "anonymous MiB", "file MiB", "descriptors", "store files", "mappings"
    );
    for state in states {
        let ResourceUsage {
            step,
            seconds,
            anonymous_mib,
            file_mib,
            descriptors,
            store_files,
            mappings,
        } = state;
        text.push_str(&format!(
            "{step:<32} {seconds:>8.3} {anonymous_mib:>14.1} {file_mib:>10.1} {descriptors:>12} {store_files:>12} {mappings:>9}\n"
        ));
    }
    text
}

#[derive(Debug, Default)]
pub(crate) struct StoreBenchReport {
    pub floors: Vec<AppendRate>,
    pub appends: Vec<AppendRate>,
    pub reads: Vec<ReadRate>,
    pub beside: [SendLatencies; 2],
    pub starts: Vec<StartupResult>,
}

const MIB: f64 = (1 << 20) as f64;

impl StoreBenchReport {
    /// The bare loop that wrote the same records.
    fn floor_of(&self, append: &AppendRate) -> Option<&AppendRate> {
        self.floors.iter().find(|floor| {
            floor.size == append.size
                && floor.sync == append.sync
                && (!append.sync || floor.writers == append.writers)
        })
    }

    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a String cannot fail.
        let _ = self.write(&mut text);
        text
    }

    fn write(&self, out: &mut String) -> std::fmt::Result {
        writeln!(
            out,
            "appends: body bytes, writers, flush; a second, MiB/s, bare loop, share of it"
        )?;
        for append in &self.appends {
            let floor = self.floor_of(append).map_or(0.0, |floor| floor.speed.per_second);
            writeln!(
                out,
                "  {:>6} {:>4} {:5} {:>11.0} {:>9.1} {:>11.0} {:>6.0} %",
                append.size,
                append.writers,
                if append.sync { "SYNC" } else { "ASYNC" },
                append.speed.per_second,
                append.speed.bytes_per_second / MIB,
                floor,
                100.0 * append.speed.per_second / floor
            )?;
        }
        writeln!(out, "reads of 1 KiB messages: a second, MiB/s")?;
        for read in &self.reads {
            writeln!(
                out,
                "  {:10} {:6} {:>11.0} {:>9.1}",
                if read.random { "random" } else { "sequential" },
                if read.cold { "disk" } else { "cached" },
                read.speed.per_second,
                read.speed.bytes_per_second / MIB
            )?;
        }
        let [alone, beside] = &self.beside;
        writeln!(out, "sends of 1 KiB, a thousand a second: p50, p99, p99.9 in microseconds")?;
        for (name, latency) in [("alone", alone), ("old data is read", beside)] {
            let SendLatencies { p50_us, p99_us, p999_us, .. } = latency;
            writeln!(out, "  {name:17} {p50_us:>9.1} {p99_us:>9.1} {p999_us:>9.1}")?;
        }
        writeln!(
            out,
            "  p99 times {:.2} while {:.1} MiB/s are read",
            beside.p99_us / alone.p99_us,
            beside.read_bytes_per_second / MIB
        )?;
        writeln!(out, "starts: seconds, records read, MiB read")?;
        for StartupResult { killed, records, bytes, seconds } in &self.starts {
            let name = if *killed { "killed" } else { "closed" };
            writeln!(out, "  {name:6} {seconds:>9.3} {records:>10} {:>9.1}", *bytes as f64 / MIB)?;
        }
        Ok(())
    }

    pub(crate) fn json(&self) -> Value {
        let appends = self.appends.iter().map(|append| {
            let mut value = json!(append);
            let floor = self.floor_of(append).map_or(0.0, |floor| floor.speed.per_second);
            value["barePerSecond"] = json!(floor);
            value["share"] = json!(append.speed.per_second / floor);
            value
        });
        json!({
            "bare": self.floors,
            "appends": appends.collect::<Vec<_>>(),
            "reads": self.reads,
            "sendsAlone": self.beside[0],
            "sendsBesideReads": self.beside[1],
            "starts": self.starts,
        })
    }
}
