//! Maintenance of a broker (60, 61, 306, 316, 329, 354, 355, 2001 to 2004, 5001, 770006).

use bytestring::ByteString;

use super::headers;

headers! {
    /// The answer's body is a list of [`AuditEntry`](crate::body::AuditEntry), the newest first.
    request GetChanges => () {
        count: i32,
        /// True: the requests that access control has refused, and not the changes.
        refused: Option<bool>,
    }

    /// The answer's body is an [`AccessReport`](crate::tolerated::AccessReport).
    request GetAccessReport => () {}

    /// The answer's body is seven 64-bit integers: last read time, last timer log position, last
    /// timer queue offset, the master's timer queue offset, and a data version's state version,
    /// timestamp and counter (Java: `TimerCheckpoint`).
    request GetTimerCheckPoint => () {}

    /// The answer's body is [`crate::body::TimerMetrics`].
    request GetTimerMetrics => () {}

    request CleanExpiredConsumeQueue => () {}

    request CleanUnusedTopic => () {}

    request DeleteExpiredCommitLog => () {}

    /// Java: `CheckRocksdbCqWriteProgressRequestHeader`.
    request CheckRocksDbCqWriteProgress => () {
        topic: ByteString,
        check_store_time: Option<i64>,
    }

    /// Java: `ExportRocksDBConfigToJsonRequestHeader`.
    request ExportRocksDbConfigToJson => () {
        config_type: ByteString,
    }

    /// The body is properties text, `group=threshold`.
    request UpdateColdDataFlowCtrConfig => () {}

    /// The body is a group.
    request RemoveColdDataFlowCtrConfig => () {}

    request GetColdDataFlowCtrInfo => () {}

    request SetCommitLogReadMode => () {
        /// 0 for normal, 1 for random (Java: `FIleReadaheadMode`).
        #[serde(rename = "READ_AHEAD_MODE")]
        read_ahead_mode: Option<ByteString>,
    }

    request SwitchTimerEngine => () {
        /// `R` for RocksDB, `F` for the timer wheel in files.
        #[serde(rename = "E_T")]
        engine_type: Option<ByteString>,
    }
}
