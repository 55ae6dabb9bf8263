//! Shows where the processors spend their time during a workload, by samples of Linux's `perf`.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fs, io};

/// Rows of each table.
const ROWS: usize = 24;

/// Samples the whole machine while `load` runs, and writes `profiles/WORK.md` into `out`. `load`
/// returns the processes of the servers, whose time is divided into steps.
pub(crate) fn take(work: &str, out: &Path, load: impl FnOnce() -> Vec<u32>) -> io::Result<()> {
    let samples = tempfile::NamedTempFile::new()?;
    let mut perf = Command::new("perf");
    perf.args(["record", "-q", "-a", "-g", "-N", "-e", "cpu-clock", "-F", "1999", "-o"]);
    // `perf` ends with its command, and `cat` ends when `wait` closes its input.
    perf.arg(samples.path()).args(["--", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut perf = perf.spawn().map_err(|cause| {
        io::Error::other(format!("--profile needs `perf` (Debian: linux-perf): {cause}"))
    })?;
    // Wait until `perf` takes samples. `perf` starts `cat` only then, so send one byte to `cat` and
    // wait for the copy.
    let begun = perf.stdin.as_mut().expect("piped").write_all(b"\n");
    let begun = begun.and_then(|()| perf.stdout.as_mut().expect("piped").read_exact(&mut [0]));
    let servers = begun.map(|()| load());
    if !perf.wait()?.success() {
        return Err(io::Error::other("`perf record -a` failed; it needs the rights of root"));
    }
    let mut script = Command::new("perf");
    script.args(["script", "--no-inline", "-F", "comm,pid,ip,sym,dso", "-i"]).arg(samples.path());
    let script = script.stderr(Stdio::inherit()).output()?;
    if !script.status.success() {
        return Err(io::Error::other(format!("`perf script` ended with {}", script.status)));
    }
    let profile = Profile::of(&String::from_utf8_lossy(&script.stdout), &servers?);
    let words = work.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let file = out.join("profiles").join(words.collect::<Vec<_>>().join("-") + ".md");
    fs::create_dir_all(out.join("profiles"))?;
    fs::write(file, profile.markdown(work))
}

/// Numbers of samples by name.
type SampleCounts = HashMap<String, u32>;

#[derive(Default)]
struct Profile {
    /// All samples. The other counts have only those of the servers.
    machine: SampleCounts,
    threads: SampleCounts,
    steps: SampleCounts,
    functions: SampleCounts,
}

impl Profile {
    /// Reads the output of `perf script`. A sample is a line with thread and process, a line for
    /// each function from the innermost to the outermost, and an empty line.
    fn of(script: &str, servers: &[u32]) -> Self {
        let mut profile = Self::default();
        let count =
            |counts: &mut SampleCounts, name: &str| *counts.entry(name.into()).or_default() += 1;
        for sample in script.split("\n\n") {
            let mut lines = sample.lines().map(str::trim);
            let Some((thread, pid)) = lines.next().and_then(|line| line.rsplit_once(' ')) else {
                continue;
            };
            let frames: Vec<_> = lines.filter_map(frame).collect();
            let (Ok(pid), Some((function, _))) = (pid.parse::<u32>(), frames.first()) else {
                continue;
            };
            let owner = match pid {
                0 => "nobody: the processor sleeps",
                _ if servers.contains(&pid) => "the servers",
                _ if thread.starts_with("skua") => "the load generator and the relays",
                _ => "other programs and threads of the kernel",
            };
            count(&mut profile.machine, owner);
            if servers.contains(&pid) {
                count(&mut profile.threads, thread.trim_end());
                count(&mut profile.steps, &step(&frames));
                count(&mut profile.functions, function);
            }
        }
        profile
    }

    fn markdown(&self, work: &str) -> String {
        let mut text = format!("# {work}\n");
        for (title, counts) in [
            ("who has the processors", &self.machine),
            ("thread of the servers", &self.threads),
            ("step of the servers", &self.steps),
            ("function of the servers", &self.functions),
        ] {
            let all: u32 = counts.values().sum();
            let mut rows: Vec<_> = counts.iter().collect();
            rows.sort_by_key(|(name, count)| (std::cmp::Reverse(**count), *name));
            let _ = write!(text, "\n| {title} | share of {all} samples |\n|---|---|\n");
            for (name, count) in rows.into_iter().take(ROWS) {
                let share = f64::from(*count) / f64::from(all) * 100.0;
                let _ = writeln!(text, "| `{name}` | {share:.1} % |");
            }
        }
        text
    }
}

/// Returns the function and the file of a line `ADDRESS FUNCTION (FILE)`.
fn frame(line: &str) -> Option<(&str, &str)> {
    let (function, file) = line.split_once(' ')?.1.rsplit_once(" (")?;
    Some((function, file.trim_end_matches(')')))
}

/// Names what a sample is part of: a system call, a page fault, a Rust module, or a library.
fn step(frames: &[(&str, &str)]) -> String {
    let (function, file) = frames[0];
    if file.starts_with("[kernel") {
        let entry = frames.iter().rev().find_map(|(function, _)| match *function {
            "asm_exc_page_fault" | "do_page_fault" => Some("page faults"),
            // The system call jumps to this function, so it is not on the stack itself.
            "do_writev" => Some("writev"),
            _ => Some(function.strip_prefix("__")?.split_once("_sys_")?.1),
        });
        return format!("kernel: {}", entry.unwrap_or("other"));
    }
    match function.trim_start_matches(['<', '&']).split("::").collect::<Vec<_>>()[..] {
        [name, module, ..] if name.starts_with("skua") => format!("{name}::{module}"),
        [name, _, ..] => name.to_owned(),
        _ => file.rsplit('/').next().unwrap_or(file).to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_the_servers_are_counted_by_system_call_and_module() {
        let script = "\
worker 1 7
\tffff1 rep_movs ([kernel.kallsyms])
\tffff2 __x64_sys_sendto ([kernel.kallsyms])
\t7f001 send (/lib/libc.so.6)

worker 1 7
\t55001 <skua_store::index::Index as core::ops::Drop>::drop (/bin/skua)

flush 7
\t7f002 [unknown] (/lib/libc.so.6)

swapper 0
\tffff3 pv_native_safe_halt ([kernel.kallsyms])

";
        let text = Profile::of(script, &[7]).markdown("a work");
        for row in [
            "| `the servers` | 75.0 % |",
            "| `worker 1` | 66.7 % |",
            "| `kernel: sendto` | 33.3 % |",
            "| `skua_store::index` | 33.3 % |",
            "| `libc.so.6` | 33.3 % |",
            "| `rep_movs` | 33.3 % |",
        ] {
            assert!(text.contains(row), "{row} is missing in {text}");
        }
    }
}
