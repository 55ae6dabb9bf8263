//! The broker's counters and state (28).

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use skua_protocol::body::KvTable;
use skua_protocol::record::Record;
use skua_protocol::{Command, json, names};
use skua_store::{Store, UncheckedRecord};

use super::context::{HandlerResult, RequestContext};
use crate::broker::expiry::ExpiryTracker;
use crate::held::HoldReason;
use crate::role::Role;
use crate::stats::SendFailure;

/// The counters and the state under RocketMQ's names. Names about thread pools have the values of
/// empty queues, because there are no such pools.
pub(crate) fn info(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    let mut table = BTreeMap::new();
    let mut put = |name: &str, value: String| {
        table.insert(name.to_owned(), value);
    };
    let counters = &broker.counters;
    let rates = |rates: [f64; 3]| rates.map(|rate| format!("{rate:.2}")).join(" ");

    put("brokerVersionDesc", VERSION_TEXT.to_owned());
    // RocketMQ 5.5.0 no longer has this figure, but rocketmq-exporter fails without it.
    put("brokerVersion", skua_protocol::command::VERSION.to_string());
    // Java: true if delayed messages and transactions are served, which only masters do.
    put("brokerActive", (broker.role() == Role::Master).to_string());
    put("bootTimestamp", broker.clock.started.0.to_string());
    put("runtime", running_time(now.since(broker.clock.started)));
    let starts = broker.settings().broker.start_accept_send_request_time_stamp;
    put("startAcceptSendRequestTimeStamp", starts.to_string());

    put("putTps", rates(counters.put.rates(now)));
    put("getFoundTps", rates(counters.get_found.rates(now)));
    put("getMissTps", rates(counters.get_missed.rates(now)));
    let found = counters.get_found.rates(now);
    let missed = counters.get_missed.rates(now);
    put("getTotalTps", rates([0, 1, 2].map(|at| found[at] + missed[at])));
    put("getTransferredTps", rates(counters.got.rates(now)));
    counters.note_day(now);
    let stored = counters.put.total();
    put("putMessageTimesTotal", stored.to_string());
    let latency = &counters.put_latency;
    put("putMessageDistributeTime", latency.distribution());
    put("putMessageEntireTimeMax", latency.max_ms().to_string());
    put("putLatency99", format!("{:.2}", latency.within(0.99)));
    put("putLatency999", format!("{:.2}", latency.within(0.999)));
    put("getMessageEntireTimeMax", counters.get_latency.max_ms().to_string());
    let failed =
        [SendFailure::DiskFull, SendFailure::StoreFailed].map(|it| counters.failed_sends.of(it));
    put("putMessageFailedTimes", failed.iter().sum::<u64>().to_string());
    let bytes = counters.put_bytes.load(Ordering::Relaxed);
    put("putMessageSizeTotal", bytes.to_string());
    put("putMessageAverageSize", (bytes as f64 / stored.max(1) as f64).to_string());
    for (name, total, days) in [
        ("msgPut", counters.user_puts.value(), &counters.put_days),
        ("msgGet", counters.user_gets.value(), &counters.got_days),
    ] {
        let (yesterday, today) = days.midnight_totals();
        put(&format!("{name}TotalYesterdayMorning"), yesterday.to_string());
        put(&format!("{name}TotalTodayMorning"), today.to_string());
        put(&format!("{name}TotalTodayNow"), total.to_string());
    }

    for pool in ["send", "pull", "litePull", "query", "ack"] {
        put(&format!("{pool}ThreadPoolQueueSize"), "0".to_owned());
        put(&format!("{pool}ThreadPoolQueueCapacity"), PLACEHOLDER_POOL_CAPACITY.to_owned());
        put(&format!("{pool}ThreadPoolQueueHeadWaitTimeMills"), "0".to_owned());
    }
    put("EndTransactionQueueSize", "0".to_owned());
    put("EndTransactionThreadPoolQueueCapacity", PLACEHOLDER_POOL_CAPACITY.to_owned());
    let timer = broker.store.timer_state(now)?.unwrap_or_default();
    put("timerReadBehind", (timer.behind_ms / 1000).to_string());
    put("timerOffsetBehind", timer.behind_messages.to_string());
    put("timerCongestNum", timer.waiting.to_string());
    put("timerEnqueueTps", format!("{:.1}", timer.enqueued_per_second as f64));
    put("timerDequeueTps", format!("{:.1}", timer.dequeued_per_second as f64));
    put("remainTransientStoreBufferNumbs", i32::MAX.to_string());
    put("dispatchMaxBuffer", "0".to_owned());
    put("pageCacheLockTimeMills", "0".to_owned());

    for (level, next, max) in broker.delay.progress(&broker.store) {
        put(&format!("scheduleMessageOffset_{level}"), format!("{next},{max}"));
    }
    store_info(&broker.store, &mut put);
    let expiry = ExpiryTracker::from(&**broker);
    let text = |json: Vec<u8>| String::from_utf8_lossy(&json).into_owned();
    put(names::RETENTION_STATE_KEY, text(json::to_vec(&expiry.state(now))));
    if let Some(given_up) = expiry.given_up() {
        put(names::ABANDONED_TRANSACTIONS_KEY, text(json::to_vec(&given_up)));
    }
    if let Some(tiered) = &broker.tiered {
        put(names::TIERED_STATE_KEY, text(json::to_vec(&tiered.state())));
    }
    // Java has no such key, so it appears only if it is of interest.
    let percent = broker.tables.offsets.percent_taken();
    if percent >= 50 {
        put("consumerOffsetTablePercent", percent.to_string());
    }
    if request.fields.get(names::GRPC_CLIENTS).is_some() {
        put(names::GRPC_CLIENTS, broker.grpc_clients().to_string());
    }
    let positive = |count: usize| (count > 0).then(|| count.to_string());
    let held = |reason| broker.held_messages(reason).map(|count| count.to_string());
    let causes = broker.why_not_ready();
    let failed = counters.failed_sends.recent(broker.clock.monotonic(now));
    for (name, value) in [
        (names::NOT_READY_KEY, (!causes.is_empty()).then(|| json::to_string(&causes))),
        (names::FAILED_SENDS_KEY, (!failed.is_empty()).then(|| json::to_string(&failed))),
        (names::UNFLUSHED_MILLIS_KEY, broker.unflushed_ms(now).map(|ms| ms.to_string())),
        (names::HELD_FOR_SLAVE_KEY, held(HoldReason::Slave).filter(|count| count != "0")),
        (names::HELD_FOR_PAUSE_KEY, held(HoldReason::Pause)),
        (names::SKUA_VERSION, Some(env!("CARGO_PKG_VERSION").to_owned())),
        (names::PERMISSION_KEY, Some(broker.permission().to_string())),
        (names::CLOCK_MILLIS_KEY, Some(now.0.to_string())),
        (names::NOT_FOLLOWING_KEY, broker.not_following()),
        (names::SLAVES_NEEDED_KEY, positive(broker.slaves_needed())),
        (
            names::CERTIFICATE_EXPIRY_KEY,
            broker.runtime.certificate_end().map(|end| end.0.to_string()),
        ),
        (names::ACL_NOT_ENFORCED_KEY, positive(broker.rules_not_enforced())),
    ] {
        value.into_iter().for_each(|value| put(name, value));
    }
    Ok(Command::success().with_body(json::to_vec(&KvTable { table })))
}

/// RocketMQ's name for the version that Skua announces.
const VERSION_TEXT: &str = "V5_5_0";
/// The capacity of thread pools that do not exist.
const PLACEHOLDER_POOL_CAPACITY: &str = "0";

/// The running time in Java's format: `[ 0 days, 0 hours, 2 minutes, 54 seconds ]`.
fn running_time(ms: i64) -> String {
    let seconds = ms.max(0) / 1000;
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    format!(
        "[ {days} days, {} hours, {} minutes, {} seconds ]",
        hours % 24,
        minutes % 60,
        seconds % 60
    )
}

/// The state of the store. Reads the disk.
fn store_info(store: &Store, put: &mut dyn FnMut(&str, String)) {
    let (min, appended) = (store.min_physical_offset(), store.appended());
    // Java: -1 while there is no file.
    let shown = if appended.0 == 0 { "-1".to_owned() } else { min.0.to_string() };
    put("commitLogMinOffset", shown);
    put("commitLogMaxOffset", appended.0.to_string());
    // Java has no such keys, so they appear only after damage.
    let health = store.log_health();
    if health != skua_store::LogHealth::default() {
        put("commitLogDamaged", health.damaged.to_string());
        put("commitLogHealedBytes", health.healed_bytes.to_string());
    }
    let behind = appended.0.saturating_sub(store.dispatched().0);
    put("dispatchBehindBytes", behind.to_string());
    let unflushed = appended.0.saturating_sub(store.flushed_offset().0);
    put("remainHowManyDataToFlush", readable_bytes(unflushed));
    let first = store.record_at(min, None).ok().flatten().map(UncheckedRecord::for_broker);
    let earliest = first
        .as_deref()
        .and_then(|bytes| Record::parse(bytes).ok())
        .map_or(-1, |record| record.store_timestamp().0);
    put("earliestMessageTimeStamp", earliest.to_string());
    if let Ok(space) = store.space() {
        let used = f64::from(space.used_percent()) / 100.0;
        put("commitLogDiskRatio", format!("{used:.2}"));
        let dir = store.commit_log_dir().display();
        put(&format!("commitLogDiskRatio_{dir}"), format!("{used:.2}"));
        put("consumeQueueDiskRatio", format!("{used:.2}"));
        let (total, free) = (readable_bytes(space.total), readable_bytes(space.free));
        put("commitLogDirCapacity", format!("Total : {total}, Free : {free}."));
    }
}

/// A size in Java's format: `523 B`, `238.2 GiB`.
fn readable_bytes(bytes: u64) -> String {
    const BYTES_PER_KIB: f64 = 1024.0;
    if bytes < BYTES_PER_KIB as u64 {
        return format!("{bytes} B");
    }
    let mut size = bytes as f64 / BYTES_PER_KIB;
    let mut units = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"].into_iter();
    let mut unit = units.next().unwrap_or_default();
    for larger in units {
        if size < BYTES_PER_KIB {
            break;
        }
        size /= BYTES_PER_KIB;
        unit = larger;
    }
    format!("{size:.1} {unit}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_are_printed_as_java_does() {
        assert_eq!(readable_bytes(523), "523 B");
        assert_eq!(readable_bytes(1536), "1.5 KiB");
        assert_eq!(readable_bytes(252 << 30), "252.0 GiB");
        let text = "[ 0 days, 0 hours, 2 minutes, 54 seconds ]";
        assert_eq!(running_time(174_999), text);
    }
}
