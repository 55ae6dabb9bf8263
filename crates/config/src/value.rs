//! The types of values: how each type is read from text, what it accepts, and how it is displayed.

use std::fmt;
use std::ops::RangeInclusive;

/// The type of a key's value.
///
/// `Err` says what is accepted. The text follows the word "accepted: ".
pub trait ConfigValue: Sized {
    /// RocketMQ's name of the type.
    const TYPE: &'static str;

    /// Reads trimmed text. `range` limits numbers, and the length of texts in bytes.
    fn parse(text: &str, range: Option<RangeInclusive<i64>>) -> Result<Self, String>;

    /// `None` is Java's `null`, which listings leave out.
    fn show(&self) -> Option<String>;
}

impl ConfigValue for bool {
    const TYPE: &'static str = "boolean";

    /// Java silently reads everything except `true` as false, for example `yes` and `1`.
    fn parse(text: &str, _: Option<RangeInclusive<i64>>) -> Result<Self, String> {
        match text {
            _ if text.eq_ignore_ascii_case("true") => Ok(true),
            _ if text.eq_ignore_ascii_case("false") => Ok(false),
            _ => Err("true or false".into()),
        }
    }

    fn show(&self) -> Option<String> {
        Some(self.to_string())
    }
}

/// Whole numbers have the range of the key's type in Java, so that a valid file is valid there,
/// too.
macro_rules! whole_number {
    ($($type:ty: $java:literal, $min:expr, $max:expr;)*) => {
        $(
            impl ConfigValue for $type {
                const TYPE: &'static str = $java;

                fn parse(text: &str, range: Option<RangeInclusive<i64>>) -> Result<Self, String> {
                    let range = range.unwrap_or($min..=$max);
                    let number = text.parse::<i64>().ok().filter(|number| range.contains(number));
                    number.and_then(|number| <$type>::try_from(number).ok()).ok_or_else(|| {
                        format!("a whole number from {} to {}", range.start(), range.end())
                    })
                }

                fn show(&self) -> Option<String> {
                    Some(self.to_string())
                }
            }
        )*
    };
}

/// The largest value of Java's `int`.
pub(crate) const INT_MAX: i64 = i32::MAX as i64;

whole_number! {
    u16: "int", 0, u16::MAX as i64;
    u32: "int", 0, INT_MAX;
    i32: "int", i32::MIN as i64, INT_MAX;
    u64: "long", 0, i64::MAX;
    i64: "long", i64::MIN, i64::MAX;
}

impl ConfigValue for f64 {
    const TYPE: &'static str = "double";

    fn parse(text: &str, _: Option<RangeInclusive<i64>>) -> Result<Self, String> {
        let number = text.parse::<f64>().ok().filter(|number| number.is_finite());
        number.ok_or_else(|| "a decimal number".into())
    }

    fn show(&self) -> Option<String> {
        Some(format!("{self:?}"))
    }
}

impl ConfigValue for String {
    const TYPE: &'static str = "String";

    fn parse(text: &str, range: Option<RangeInclusive<i64>>) -> Result<Self, String> {
        match range {
            Some(range) if !range.contains(&i64::try_from(text.len()).unwrap_or(i64::MAX)) => {
                Err(format!("a text of {} to {} bytes", range.start(), range.end()))
            }
            _ => Ok(text.to_owned()),
        }
    }

    fn show(&self) -> Option<String> {
        Some(self.clone())
    }
}

/// A text whose default is Java's `null`.
impl ConfigValue for Option<String> {
    const TYPE: &'static str = "String";

    fn parse(text: &str, range: Option<RangeInclusive<i64>>) -> Result<Self, String> {
        String::parse(text, range).map(Some)
    }

    fn show(&self) -> Option<String> {
        self.clone()
    }
}

/// Declares an enum whose variants have the names of Java's constants. A file may have them in
/// upper or lower case. Java silently uses the default if the case differs.
macro_rules! choice {
    ($($(#[$meta:meta])* pub enum $name:ident { $($(#[$doc:meta])* $variant:ident = $text:literal,)* })*) => {
        $(
            $(#[$meta])*
            #[derive(Clone, Copy, Debug, PartialEq, Eq)]
            pub enum $name { $($(#[$doc])* $variant,)* }

            impl $name {
                /// The name in files, requests and listings.
                pub fn name(self) -> &'static str {
                    match self { $(Self::$variant => $text,)* }
                }
            }

            impl fmt::Display for $name {
                fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                    f.write_str(self.name())
                }
            }

            impl ConfigValue for $name {
                const TYPE: &'static str = "enum";

                fn parse(text: &str, _: Option<RangeInclusive<i64>>) -> Result<Self, String> {
                    let all = [$(Self::$variant,)*];
                    let found = all.into_iter().find(|one| one.name().eq_ignore_ascii_case(text));
                    found.ok_or_else(|| all.map(Self::name).join(" or "))
                }

                fn show(&self) -> Option<String> {
                    Some(self.name().to_owned())
                }
            }
        )*
    };
}

choice! {
    /// The role of a broker in its group, and the copies that a master waits for.
    pub enum BrokerRole {
        /// A master that answers a send without waiting for a copy.
        AsyncMaster = "ASYNC_MASTER",
        /// A master that answers a send when two copies exist.
        SyncMaster = "SYNC_MASTER",
        /// A copy of a master.
        Slave = "SLAVE",
    }

    /// When a message is written to the disk.
    pub enum FlushDiskType {
        /// Before the sender gets its answer.
        SyncFlush = "SYNC_FLUSH",
        /// At regular intervals, independent of answers.
        AsyncFlush = "ASYNC_FLUSH",
    }

    /// When a slave replaces its own log with a new copy of the master's log.
    pub enum SlaveRefill {
        /// Only if an operator does it.
        Never = "NEVER",
        /// If the slave's log ends before the master's first file.
        Behind = "BEHIND",
        /// Also if the slave's log differs from the master's log.
        Diverged = "DIVERGED",
    }

    /// The exporter of metrics.
    pub enum MetricsExporterType {
        /// Metrics are not exported.
        Disable = "DISABLE",
        /// An OpenTelemetry collector.
        OtlpGrpc = "OTLP_GRPC",
        /// A port that Prometheus reads.
        Prom = "PROM",
        /// The log.
        Log = "LOG",
    }
}
