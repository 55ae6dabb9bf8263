//! Disks that are full or fill up, logs that are damaged or not dispatched, and file descriptors.

use super::{Finding, Level, Tell, duration, mebibytes};
use crate::doctor::facts::{Answer, Facts};

const HOUR: f64 = 3600.0;
const DAY: f64 = 24.0 * HOUR;
/// More bytes that wait for dispatch are reported.
const BEHIND_BYTES: f64 = 64.0 * 1024.0 * 1024.0;
/// File descriptors that a broker with many queues and clients needs.
const DESCRIPTORS_MIN: f64 = 65_536.0;
/// With fewer file descriptors one large application can use them up.
const DESCRIPTORS_FEW: f64 = 8_192.0;

pub(super) fn examine(facts: &Facts, out: &mut Vec<Finding>) {
    for broker in &facts.brokers {
        let Ok(answer) = &broker.answer else { continue };
        let key = &broker.key;
        disk(key, answer, out);
        if let Some(behind) = answer.number("dispatchBehindBytes").filter(|b| *b > BEHIND_BYTES) {
            let what =
                format!("{} of the log are not in the consume queues yet", mebibytes(behind));
            let advice = "consumers get these messages late: check the disk";
            out.tell(Level::Warning, "dispatch-behind", key, what, advice);
        }
        if let Some(percent) = answer.number("consumerOffsetTablePercent").filter(|it| *it >= 80.0)
        {
            let what = format!(
                "the table of consumer offsets is {percent} % full; from 87 % on, commits for new \
                 queues may be dropped"
            );
            let advice =
                "delete groups or topics that are not used, or move some to another broker";
            out.tell(Level::Warning, "offsets-full", key, what, advice);
        }
        damage(key, answer, out);
        descriptors(key, answer, out);
    }
}

fn damage(key: &impl std::fmt::Display, answer: &Answer, out: &mut Vec<Finding>) {
    let count = |name| answer.number(name).filter(|count| *count > 0.0);
    if let Some(places) = count("commitLogDamaged") {
        let what = format!("the commit log is damaged in {places} places that are not healed");
        let advice =
            "start the other brokers of this name; if they all run, see `skua store verify`";
        out.tell(Level::Critical, "log-damaged", key, what, advice);
    } else if let Some(bytes) = count("commitLogHealedBytes") {
        let what = format!("{bytes} damaged bytes of the commit log were replaced from a copy");
        out.tell(
            Level::Warning,
            "log-healed",
            key,
            what,
            "check the disk, because it may be failing",
        );
    }
}

fn disk(key: &impl std::fmt::Display, answer: &Answer, out: &mut Vec<Finding>) {
    let Some(ratio) = answer.number("commitLogDiskRatio").filter(|ratio| *ratio >= 0.0) else {
        return;
    };
    let percent = ratio * 100.0;
    let bound = |name: &str, default: f64| {
        answer.setting(name).and_then(|text| text.parse().ok()).unwrap_or(default)
    };
    let warning = bound("diskSpaceWarningLevelRatio", 90.0);
    let clean = bound("diskMaxUsedSpaceRatio", 75.0);
    let advice = "add space, shorten fileReservedTime, or move topics; old messages are deleted at diskMaxUsedSpaceRatio whether consumed or not";
    if percent >= warning {
        let what =
            format!("the disk of the log is {percent:.0} % full: sends are refused at {warning} %");
        out.tell(Level::Critical, "disk-full", key, what, advice);
        return;
    }
    if percent >= clean {
        let what = format!(
            "the disk of the log is {percent:.0} % full, above {clean} %: old files are being deleted"
        );
        out.tell(Level::Warning, "disk-full", key, what, advice);
    }
    if let Some(seconds) = seconds_left(answer, ratio, warning / 100.0)
        && seconds < DAY
    {
        let level = if seconds < HOUR { Level::Critical } else { Level::Warning };
        let what = format!(
            "at the present rate the disk of the log will be full in {}",
            duration(seconds)
        );
        out.tell(level, "disk-fills", key, what, advice);
    }
}

/// Seconds until the disk is so full that sends are refused. This is the broker's own forecast, or
/// a calculation from two measurements of the log.
pub fn seconds_left(answer: &Answer, ratio: f64, refuse_at: f64) -> Option<f64> {
    if let Some(seconds) = answer.metric("skua_disk_full_in_seconds") {
        return Some(seconds);
    }
    let (between, later) = answer.later?;
    let grown = later as f64 - answer.number("commitLogMaxOffset")?;
    let rate = grown / between.as_secs_f64();
    if rate <= 0.0 {
        return None;
    }
    let total = total_bytes(answer.runtime.get("commitLogDirCapacity")?)?;
    Some(total * (refuse_at - ratio).max(0.0) / rate)
}

/// Reads `Total : 252.0 GiB, Free : 236.4 GiB.`
fn total_bytes(text: &str) -> Option<f64> {
    let text = text.strip_prefix("Total : ")?.split(',').next()?;
    let (number, unit) = text.split_once(' ')?;
    let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let power = units.iter().position(|known| *known == unit)?;
    Some(number.parse::<f64>().ok()? * 1024_f64.powi(i32::try_from(power).ok()?))
}

fn descriptors(key: &impl std::fmt::Display, answer: &Answer, out: &mut Vec<Finding>) {
    let (Some(open), Some(max)) =
        (answer.metric("process_open_fds"), answer.metric("process_max_fds"))
    else {
        return;
    };
    let advice =
        "raise LimitNOFILE of its unit (or ulimit -n of its shell) to 655350 and restart it";
    if open > max * 0.8 {
        let what = format!("{open} of {max} file descriptors are open");
        out.tell(Level::Critical, "descriptors", key, what, advice);
    } else if max < DESCRIPTORS_MIN {
        let what = format!("it may open only {max} files, which queues and clients share");
        let level = if max < DESCRIPTORS_FEW { Level::Warning } else { Level::Note };
        out.tell(level, "descriptors", key, what, advice);
    }
}
