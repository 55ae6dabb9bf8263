//! Finds out how much memory this process has, and keeps the pools that all its ports share.

use std::ffi::c_int;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use skua_config::ServerConfig;
use skua_protocol::memory::{MemoryBudget, limit_decoded_bodies, set_pressure_probe};
use skua_protocol::quota::{FairQuota, QuotaOwner, keeping};
use skua_protocol::sync::lock;
use skua_remoting::pool::MemoryPools;

const M_TRIM_THRESHOLD: c_int = -1;
const M_MMAP_THRESHOLD: c_int = -3;
const M_ARENA_MAX: c_int = -8;

/// A measurement of the memory is used again for this time, because each pop asks for it.
const MEASUREMENT_TTL: Duration = Duration::from_millis(10);
/// The allocator stops other threads while it gives memory back, so it does that seldom.
const TRIM_INTERVAL: Duration = Duration::from_secs(5);
const PRESSURE_WARNING_INTERVAL: Duration = Duration::from_secs(60);

static MEMORY_LIMITS: OnceLock<MemoryLimits> = OnceLock::new();

pub(crate) struct MemoryLimits {
    /// Bytes of the machine or of the cgroup. They include the page cache.
    pub available: u64,
    pub budget: MemoryBudget,
    pub pools: MemoryPools,
    source: &'static str,
    pressure: PressureGauge,
}

/// Compares the memory of this process with its budget, whenever a table wants to grow.
struct PressureGauge {
    /// Stays open, because clients can use up the descriptors.
    statm: Option<File>,
    is_high: AtomicBool,
    last: Mutex<PressureTimes>,
}

#[derive(Default)]
struct PressureTimes {
    measured: Option<Instant>,
    trimmed: Option<Instant>,
    warned: Option<Instant>,
}

/// Returns true at most once in each interval.
fn is_due(last: &mut Option<Instant>, interval: Duration) -> bool {
    let is_due = last.is_none_or(|last| last.elapsed() >= interval);
    is_due.then(|| *last = Some(Instant::now())).is_some()
}

impl PressureGauge {
    fn open() -> Self {
        let statm = File::open("/proc/self/statm").ok();
        Self { statm, is_high: false.into(), last: Mutex::default() }
    }

    /// The resident bytes that belong to no file.
    fn private_bytes(&self) -> Option<u64> {
        let mut text = [0; 160];
        let len = self.statm.as_ref()?.read_at(&mut text, 0).ok()?;
        let mut pages = str::from_utf8(&text[..len]).ok()?.split(' ').skip(1).map(str::parse);
        let (resident, of_files): (u64, u64) = (pages.next()?.ok()?, pages.next()?.ok()?);
        Some(resident.saturating_sub(of_files) * rustix::param::page_size() as u64)
    }

    fn is_high(&self, budget: MemoryBudget, pools: &MemoryPools) -> bool {
        if let Ok(mut last) = self.last.try_lock()
            && is_due(&mut last.measured, MEASUREMENT_TTL)
        {
            let used = self.private_bytes().unwrap_or(0).saturating_sub(pools.held());
            let is_high = used > budget.outside_pools();
            self.is_high.store(is_high, Ordering::Relaxed);
            // The allocator keeps the memory of deleted entries, so the pressure would never end.
            if is_high && is_due(&mut last.trimmed, TRIM_INTERVAL) {
                let _ = std::thread::Builder::new().name("trim".into()).spawn(trim_allocator);
            }
            if is_high && is_due(&mut last.warned, PRESSURE_WARNING_INTERVAL) {
                tracing::warn!(
                    used_mib = used >> 20,
                    limit_mib = budget.0 >> 20,
                    "tables and caches use more than half of the memory, so users with many entries \
                     get no further ones: delete topics and groups that are not used, or give this \
                     server more memory"
                );
            }
        }
        self.is_high.load(Ordering::Relaxed)
    }
}

impl MemoryLimits {
    /// Closes connections whenever the memory is nearly full. Sleeps while there are few.
    fn shed_connections(&self) -> ! {
        let Self { pressure, budget, pools, .. } = self;
        let is_critical = || {
            let used = pressure.private_bytes().unwrap_or(0);
            used > budget.critical() && used.saturating_sub(pools.held()) > budget.outside_pools()
        };
        loop {
            pools.connections.wait_until_crowded();
            if is_critical() {
                trim_allocator();
                if is_critical() {
                    pools.connections.shed();
                }
            }
            std::thread::sleep(MEASUREMENT_TTL);
        }
    }

    /// Reserves the memory to decode an answer until its body is dropped. Fails if the process would then
    /// be nearly full.
    pub(crate) fn reserve_decoding(body: Bytes) -> Result<Bytes, String> {
        /// A list of small numbers needs four times its text, and a vector that grows needs twice that.
        const DECODED_FACTOR: u64 = 8;
        static DECODING: LazyLock<FairQuota> = LazyLock::new(FairQuota::default);
        let Self { pressure, budget, .. } = Self::get();
        let needed = body.len() as u64 * DECODED_FACTOR;
        let permit = DECODING.take(QuotaOwner::at(Ipv4Addr::UNSPECIFIED.into()), needed);
        let fits = || {
            let (reserved, _) = DECODING.taken_and_own(permit.holder());
            pressure.private_bytes().unwrap_or(0) + reserved <= budget.critical()
        };
        if !fits() {
            // The allocator may keep the memory of earlier answers.
            let is_due = is_due(&mut lock(&pressure.last).trimmed, TRIM_INTERVAL);
            is_due.then(trim_allocator);
        }
        if !fits() {
            return Err(format!(
                "it may need {} MiB, and too little is free of the console's {} MiB. Give the console \
                 more memory, or use the command line",
                needed.div_ceil(1 << 20),
                budget.0 >> 20
            ));
        }
        Ok(keeping(body, permit))
    }

    /// The memory of this process. A server calls [`start`](Self::start) first.
    pub(crate) fn get() -> &'static Self {
        MEMORY_LIMITS.get_or_init(|| Self::find(0))
    }

    /// Sets the budget of a server, and logs it.
    pub(crate) fn start(config: &ServerConfig) {
        let Self { budget, source, .. } =
            MEMORY_LIMITS.get_or_init(|| Self::find(config.memory_limit_mib));
        limit_decoded_bodies(*budget);
        set_pressure_probe(|| {
            let Self { pressure, budget, pools, .. } = Self::get();
            pressure.is_high(*budget, pools)
        });
        let shedding = std::thread::Builder::new().name("memory".into());
        if let Err(error) = shedding.spawn(|| Self::get().shed_connections()) {
            tracing::warn!(%error, "no thread watches the memory of connections");
        }
        if budget.is_small() {
            // Answers of the usual 256 KiB stay below this, so they need no system call.
            return_large_blocks(512 << 10, 128 << 10);
            // Only the threads of an arena use its free memory again, and each thread would get one.
            tune_allocator(M_ARENA_MAX, budget.workers() as c_int / 2);
        }
        tracing::info!(
            mib = budget.0 >> 20,
            from = source,
            long_requests_mib = budget.long_requests() >> 20,
            short_requests_mib = budget.short_requests() >> 20,
            answers_mib = budget.answers() >> 20,
            connections = budget.connections(),
            "memory budget"
        );
    }

    /// For a process that handles the segments of an object store. Messages of 4 MiB need no system call.
    pub(crate) fn expect_segments(&self) {
        if !self.budget.is_small() {
            return_large_blocks(5 << 20, 6 << 20);
        }
    }

    fn find(given_mib: u32) -> Self {
        let cgroup = cgroup_limit(|path| std::fs::read_to_string(path).ok());
        let info = rustix::system::sysinfo();
        let machine = info.totalram as u64 * u64::from(info.mem_unit.max(1));
        let (available, source) = match cgroup {
            Some(cgroup) if cgroup < machine => (cgroup, "cgroup"),
            _ => (machine, "machine"),
        };
        let (budget, source) = match u64::from(given_mib) << 20 {
            given if (1..=available).contains(&given) => (MemoryBudget(given), "memoryLimitMiB"),
            _ => (MemoryBudget(available), source),
        };
        let (pools, pressure) = (MemoryPools::new(budget), PressureGauge::open());
        Self { available, budget, pools, source, pressure }
    }
}

/// Makes the allocator give freed blocks of `block_len` bytes or more back to the kernel at once. A thread
/// keeps `kept_len` free bytes. By default it keeps the most that it has ever held, so the pools would not
/// limit the process.
fn return_large_blocks(block_len: c_int, kept_len: c_int) {
    tune_allocator(M_MMAP_THRESHOLD, block_len);
    tune_allocator(M_TRIM_THRESHOLD, kept_len);
}

/// Sets a parameter of glibc's allocator. Other allocators have none.
#[cfg_attr(not(target_env = "gnu"), expect(unused_variables))]
fn tune_allocator(parameter: c_int, value: c_int) {
    #[cfg(target_env = "gnu")]
    {
        // SAFETY: this is the declaration of glibc's `malloc.h`, and the function accepts all values.
        unsafe extern "C" {
            safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
        }
        mallopt(parameter, value);
    }
}

/// Makes glibc's allocator give its free pages back to the kernel.
fn trim_allocator() {
    #[cfg(target_env = "gnu")]
    {
        // SAFETY: this is the declaration of glibc's `malloc.h`, and the function accepts all values.
        unsafe extern "C" {
            safe fn malloc_trim(kept: usize) -> c_int;
        }
        malloc_trim(0);
    }
}

/// The lowest memory limit of this process's cgroup and of its parents, in version 1 or 2.
fn cgroup_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read("/proc/self/cgroup".as_ref())?;
    let mounts = read("/proc/self/mountinfo".as_ref())?;
    let mut limits = Vec::new();
    for line in groups.lines() {
        let [_, controllers, group] = line.splitn(3, ':').collect::<Vec<_>>()[..] else { continue };
        if controllers.is_empty() {
            let Some((top, own)) = folders(&mounts, "cgroup2", None, group) else { continue };
            for folder in own.ancestors().take_while(|folder| folder.starts_with(&top)) {
                // Above `memory.high`, the kernel slows the process down until it is useless.
                let texts = ["memory.max", "memory.high"].map(|name| read(&folder.join(name)));
                limits.extend(texts.iter().flatten().flat_map(|text| text.trim().parse::<u64>()));
            }
        } else if controllers.split(',').any(|name| name == "memory")
            && let Some((_, own)) = folders(&mounts, "cgroup", Some("memory"), group)
            && let Some(stat) = read(&own.join("memory.stat"))
        {
            // This value includes parents that a container cannot see.
            let values =
                stat.lines().filter_map(|it| it.strip_prefix("hierarchical_memory_limit "));
            limits.extend(values.flat_map(str::parse::<u64>));
        }
    }
    limits.into_iter().min()
}

/// The mount point of a file system of cgroups, and the folder of `group` in it. A container may
/// have mounted only a part of the groups.
fn folders(
    mounts: &str,
    kind: &str,
    controller: Option<&str>,
    group: &str,
) -> Option<(PathBuf, PathBuf)> {
    mounts.lines().find_map(|line| {
        let (mount, system) = line.split_once(" - ")?;
        let [_, _, _, root, top, ..] = mount.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let [found, _, options, ..] = system.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let has = |controller| options.split(',').any(|option| option == controller);
        let below = Path::new(group).strip_prefix(root).ok()?;
        (found == kind && controller.is_none_or(has))
            .then(|| (top.into(), Path::new(top).join(below)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw";

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        cgroup_limit(|path| match path.to_str()? {
            "/proc/self/cgroup" => Some(groups.to_owned()),
            "/proc/self/mountinfo" => Some(mounts.to_owned()),
            _ => {
                let name = path.strip_prefix("/sys/fs/cgroup").ok()?;
                files.iter().find(|file| name == Path::new(file.0)).map(|file| file.1.to_owned())
            }
        })
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_its_parents_counts() {
        let own = "0::/pods/one/skua\n";
        let mut files = vec![("pods/one/skua/memory.max", "max\n"), ("other/memory.max", "1\n")];
        assert_eq!(limit(own, V2, &files), None);
        files.extend([("pods/one/memory.max", "900\n"), ("pods/memory.max", "800\n")]);
        assert_eq!(limit(own, V2, &files), Some(800));
        files.push(("pods/one/skua/memory.high", "700\n"));
        assert_eq!(limit(own, V2, &files), Some(700));
        assert_eq!(limit("0::/\n", V2, &[("memory.max", "600\n")]), Some(600), "a container");
        assert_eq!(limit("", "", &[]), None);
    }

    #[test]
    fn a_container_of_version_1_has_mounted_only_its_own_group() {
        let mounts = "37 36 0:33 /docker/a /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                      40 36 0:36 /docker/a /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory";
        let stat = ("memory/memory.stat", "rss 5\nhierarchical_memory_limit 500\n");
        assert_eq!(limit("4:memory:/docker/a\n1:cpu:/docker/a\n0::/", mounts, &[stat]), Some(500));
    }
}
