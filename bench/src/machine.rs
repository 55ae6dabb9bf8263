//! The machine, the date, the versions and the settings of a run.

use std::process::Command;
use std::{fs, thread};

use serde::{Deserialize, Serialize};
use skua_interop::skua;

use crate::args::Args;

/// The version of the Java servers that `interop/java/fetch` downloads.
pub(crate) const JAVA_ROCKETMQ: &str = "5.5.0";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Machine {
    pub processor: String,
    pub cores: usize,
    pub memory_gib: u64,
    pub system: String,
    /// The day the run began, UTC.
    pub date: String,
    pub skua: String,
    /// The version of the Java runtime; empty without Java servers.
    pub java: String,
    pub rounds: u32,
    pub seconds: u32,
    pub warm_up: u32,
}

impl Machine {
    pub(crate) fn here(args: &Args) -> Self {
        let cpus = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let kib = after(&memory, "MemTotal").and_then(|text| text.split(' ').next()?.parse().ok());
        let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let mut java = Command::new("java");
        java.arg("-version");
        Self {
            processor: after(&cpus, "model name").unwrap_or("unknown processor").to_owned(),
            cores: thread::available_parallelism().map_or(1, usize::from),
            // Rounded up, because the kernel's own memory is not included.
            memory_gib: (kib.unwrap_or(0.0) / f64::from(1024 * 1024)).ceil() as u64,
            system: format!("Linux {}", kernel.trim()),
            date: jiff::Timestamp::now().strftime("%-d %B %Y").to_string(),
            skua: first_line(skua().arg("--version")),
            java: if args.without_java { String::new() } else { first_line(&mut java) },
            rounds: args.rounds,
            seconds: args.seconds,
            warm_up: args.warm_up,
        }
    }

    /// The first difference to an earlier run that makes their figures incomparable. The date does
    /// not count, so that rounds can be added later.
    pub(crate) fn differs(&self, earlier: &Self) -> Option<String> {
        let pairs = [
            ("processor", &self.processor, &earlier.processor),
            ("system", &self.system, &earlier.system),
            ("skua", &self.skua, &earlier.skua),
            ("java", &self.java, &earlier.java),
            ("--seconds", &self.seconds.to_string(), &earlier.seconds.to_string()),
            ("--warm-up", &self.warm_up.to_string(), &earlier.warm_up.to_string()),
        ];
        let other = pairs.into_iter().find(|(_, now, before)| now != before)?;
        let (what, now, before) = other;
        Some(format!("{what}: `{before}` then, `{now}` now"))
    }

    /// The machine in one line.
    pub(crate) fn line(&self) -> String {
        let Self { processor, cores, memory_gib, system, date, .. } = self;
        format!("{processor}, {cores} cores, {memory_gib} GiB, {system}; {date}")
    }

    pub(crate) fn programs(&self) -> String {
        match self.java.as_str() {
            "" => self.skua.clone(),
            machine => format!("{}, RocketMQ {JAVA_ROCKETMQ} on {machine}", self.skua),
        }
    }

    pub(crate) fn versions(&self) -> String {
        let Self { rounds, seconds, .. } = self;
        let plural = if *rounds == 1 { "" } else { "s" };
        format!("{}; {rounds} round{plural} of {seconds} s", self.programs())
    }
}

fn after<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let line = text.lines().find(|line| line.starts_with(key))?;
    Some(line.split_once(':')?.1.trim())
}

/// The first line that a command prints on its standard or error output.
fn first_line(command: &mut Command) -> String {
    let Ok(output) = command.output() else { return String::new() };
    let both = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&both);
    text.lines().next().unwrap_or_default().replace('"', "")
}
