//! Metrics of the process itself, with the names that every exporter uses.

use std::fs;

use skua_remoting::pool::MemoryPool;

use super::{MetricFamily, metric};
use crate::memory::MemoryLimits;

/// Linux counts a process's time in ticks of this length, whatever the kernel's own clock is.
const TICKS_PER_SECOND: f64 = 100.0;
const PAGE_LEN: u64 = 4096;
const OPEN_FILES_DIR: &str = "/proc/self/fd";

/// The metrics that the system provides.
pub(crate) fn metrics() -> Vec<MetricFamily> {
    let mut families = vec![
        MetricFamily::of(metric::BUILD_INFO).with([("version", env!("CARGO_PKG_VERSION"))], 1_u32),
    ];
    families.push(
        MetricFamily::of(metric::CLOCK_SECONDS).with([], crate::clock::now().0 as f64 / 1000.0),
    );
    // The command name is in parentheses and may contain anything, so count the fields after it.
    if let Ok(stat) = fs::read_to_string("/proc/self/stat")
        && let Some((_, fields)) = stat.rsplit_once(") ")
    {
        let field =
            |number: usize| fields.split(' ').nth(number).and_then(|n| n.parse::<u64>().ok());
        if let (Some(user), Some(system)) = (field(11), field(12)) {
            let ticks: u64 = user + system;
            families.push(
                MetricFamily::of(metric::PROCESS_CPU_SECONDS)
                    .with([], ticks as f64 / TICKS_PER_SECOND),
            );
        }
        if let Some(pages) = field(21) {
            families.push(
                MetricFamily::of(metric::PROCESS_RESIDENT_MEMORY_BYTES).with([], pages * PAGE_LEN),
            );
        }
    }
    if let Ok(status) = fs::read_to_string("/proc/self/status") {
        let anonymous = status.lines().find_map(|line| {
            line.strip_prefix("RssAnon:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok()
        });
        if let Some(kib) = anonymous {
            families.push(MetricFamily::of(metric::PRIVATE_MEMORY_BYTES).with([], kib * 1024));
        }
    }
    let MemoryLimits { budget, pools, .. } = MemoryLimits::get();
    families.push(MetricFamily::of(metric::MEMORY_LIMIT_BYTES).with([], budget.0));
    for (metric, value) in [
        (metric::MEMORY_POOL_BYTES, MemoryPool::held as fn(&MemoryPool) -> u64),
        (metric::MEMORY_POOL_LIMIT_BYTES, MemoryPool::limit),
        (metric::MEMORY_POOL_WAITS, MemoryPool::waits),
        (metric::MEMORY_POOL_STALLS, MemoryPool::stalls),
    ] {
        let add = |family: MetricFamily, pool: &MemoryPool| {
            family.with([("pool", pool.name())], value(pool))
        };
        families.push(pools.all().into_iter().fold(MetricFamily::of(metric), add));
    }
    // Since Linux 6.2 the folder's length is the number of its entries, and need not be counted.
    let open = fs::metadata(OPEN_FILES_DIR).map(|folder| folder.len()).ok().filter(|len| *len > 0);
    if let Some(open) = open.or_else(|| Some(fs::read_dir(OPEN_FILES_DIR).ok()?.count() as u64)) {
        families.push(MetricFamily::of(metric::PROCESS_OPEN_FDS).with([], open));
    }
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    if let Some(limit) = limit.current {
        families.push(MetricFamily::of(metric::PROCESS_MAX_FDS).with([], limit));
    }
    families
}
