//! Random faults on real processes. `README.md` says how to run them.
//!
//! This program starts itself once for each history, in new namespaces for the network, mounts and
//! processes. So no packet leaves a history, and the kernel removes its servers and disks when it ends.

mod client;
mod cluster;
mod disk;
mod history;
mod machine;
mod nemesis;
mod network;
mod plan;
mod run;
mod system;
mod workload;

use std::fs::File;
use std::io::Write;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{array, env, thread};

use skua_interop::{child_command, skua_binary};
use skua_seeds::number;

use crate::plan::{Plan, Profile, TOPOLOGIES};

/// One seed for each topology. Together their plans have both flush types, all features and all kinds
/// of faults. Choose new ones if you change how plans are drawn.
const SHORT_SEEDS: [u64; TOPOLOGIES.len()] = [259, 288, 226, 584, 480, 355, 895];

fn main() -> ExitCode {
    let arguments = Vec::from_iter(env::args().skip(1));
    let has_passed = match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["short"] => short_run(),
        ["long"] => long_run(),
        ["history", profile, seed] => {
            let profile = Profile::ALL.into_iter().find(|it| format!("{it:?}") == profile);
            run::run(Plan::new(profile.expect("a profile"), seed.parse().expect("a seed")))
        }
        _ => {
            eprintln!("usage: skua-chaos short|long");
            false
        }
    };
    ExitCode::from(u8::from(!has_passed))
}

/// Runs each topology and the planted mistake at the same time.
fn short_run() -> bool {
    if let Some(seed) = number("SEED") {
        return run_isolated(Profile::Short, seed);
    }
    let seeds = number("FROM").map_or(SHORT_SEEDS, |from| array::from_fn(|nth| from + nth as u64));
    in_parallel(seeds.len() as u64 + 1, |nth| match seeds.get(nth as usize) {
        Some(&seed) => run_isolated(Profile::Short, seed),
        None => run_isolated(Profile::Planted, 0),
    })
}

/// Starts new histories until the time is over.
fn long_run() -> bool {
    if let Some(seed) = number("SEED") {
        return run_isolated(Profile::Long, seed);
    }
    let end = Instant::now() + Duration::from_secs(60 * number("CHAOS_MINUTES").unwrap_or(60));
    let next = AtomicU64::new(number("FROM").unwrap_or(0));
    in_parallel(number("JOBS").unwrap_or(TOPOLOGIES.len() as u64), |_| {
        let mut has_passed = true;
        while Instant::now() < end {
            has_passed &= run_isolated(Profile::Long, next.fetch_add(1, Ordering::Relaxed));
        }
        has_passed
    })
}

/// Returns true if all jobs do.
fn in_parallel(count: u64, job: impl Fn(u64) -> bool + Sync) -> bool {
    thread::scope(|scope| {
        let job = &job;
        let threads = Vec::from_iter((0..count).map(|nth| scope.spawn(move || job(nth))));
        threads.into_iter().all(|thread| thread.join().unwrap_or(false))
    })
}

/// Runs one history in its own namespaces, and prints the result. Keeps its folder if it fails.
fn run_isolated(profile: Profile, seed: u64) -> bool {
    let (plan, began) = (Plan::new(profile, seed), Instant::now());
    let folder = tempfile::Builder::new().prefix(&format!("skua-chaos-{seed}-")).tempdir();
    let folder = folder.expect("a temporary folder");
    let output = child_command("unshare")
        .args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"])
        .arg(env::current_exe().expect("the path of this program"))
        .args(["history", &format!("{profile:?}"), &seed.to_string()])
        .env("SKUA_BIN", skua_binary().canonicalize().expect("the server under test"))
        .env("TMPDIR", folder.path())
        .current_dir(folder.path())
        .output()
        .expect("unshare runs");
    let (name, seconds) = (plan.name(), began.elapsed().as_secs());
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        print!("test {name} ... ok in {seconds} s\n{report}");
        if env::var_os("KEEP").is_some() {
            println!("  kept: {}", folder.keep().display());
        }
        return true;
    }
    println!(
        "test {name} ... FAILED\n{plan}{report}  history, logs and stores: {}\n  run this plan again: {}",
        folder.keep().display(),
        plan.command()
    );
    // `./test` repeats the lines of this file in its summary.
    if let Some(Ok(mut file)) =
        env::var_os("SKUA_FAILED").map(|it| File::options().append(true).open(it))
    {
        let _ = file.write_all(format!("{name}\n").as_bytes());
    }
    false
}
