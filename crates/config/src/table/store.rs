//! Keys of the store.

use super::config_table;
use crate::check::{
    address, delay_levels, folders, hours, object_store_url, optional_folders, peers, store_types,
};
use crate::value::INT_MAX;
use crate::value::{BrokerRole, FlushDiskType, SlaveRefill};

config_table! {
    |env|
    /// Files, flushing, reading and replication (Java: `MessageStoreConfig`).
    pub struct StoreConfig("MessageStoreConfig");

    /// Not a key of RocketMQ, although its examples have it. The marker is always `{storePathRootDir}/abort`.
    ignored file "abortFile": Option<String> = None;
    /// Percent of memory for messages that count as hot.
    inert open "accessMessageInMemoryHotRatio": i32 = 26;
    /// Percent of physical memory. This many bytes before the end of the log are assumed to be cached.
    restart open @important access_message_in_memory_max_ratio "accessMessageInMemoryMaxRatio": i32 = 40, in 0..=100;
    /// A SYNC_MASTER answers a send only when all slaves in sync have the message. In controller mode the default is true.
    live open @important all_ack_in_sync_state_set "allAckInSyncStateSet": bool = false;
    /// Puts the topic's name into requests to delete a timer message. Skua understands both forms.
    live open append_topic_for_timer_delete_key "appendTopicForTimerDeleteKey": bool = false;
    /// The slave is a copy that no send waits for and that is not elected, in controller mode.
    restart open async_learner "asyncLearner": bool = false;
    /// Stores topic names over 127 bytes in the second message format.
    inert open "autoMessageVersionOnTopicLen": bool = true;
    /// Threads that build consume queues in parallel.
    needless open "batchDispatchRequestThreadPoolNums": i32 = 16;
    /// Bits of a filter bit map.
    inert open "bitMapLengthConsumeQueueExt": i32 = 64;
    /// Compression of consume queues in RocksDB.
    needless open "bottomMostCompressionTypeForConsumeQueueStore": String = "zstd".into();
    /// ASYNC_MASTER, SYNC_MASTER (two copies before a send is answered) or SLAVE.
    restart guarded @important broker_role "brokerRole": BrokerRole = BrokerRole::AsyncMaster;
    /// Checks the physical offsets of records at recovery.
    inert open "checkCommitLogOffsetOnRecover": bool = false;
    /// Checks the CRC of each body that recovery reads.
    restart open check_crc_on_recover "checkCRCOnRecover": bool = true;
    /// Deletes files early when the disk is nearly full.
    live open @important clean_file_forcibly_enable "cleanFileForciblyEnable": bool = true;
    /// Milliseconds between two checks for files to delete.
    live open clean_resource_interval "cleanResourceInterval": i32 = 10_000, in 1..=INT_MAX;
    /// Minutes between two clean-ups of consume queues in RocksDB.
    needless open "cleanRocksDBDirtyCQIntervalMin": i64 = 60;
    /// Milliseconds between two clean-ups of swapped mappings.
    ignored open "cleanSwapedMapInterval": i64 = 300_000;
    /// Limits reading of cold data.
    live open cold_data_flow_control_enable "coldDataFlowControlEnable": bool = false;
    /// Checks which pages of the log are in memory.
    inert open "coldDataScanEnable": bool = false;
    /// The type of consume queue that assigns offsets, if two types are used.
    inert open "combineAssignOffsetCQType": String = "default".into();
    /// Compares the two types of consume queues.
    needless open "combineCQEnableCheckSelf": bool = false;
    /// The types of consume queues that are kept at the same time.
    needless open "combineCQLoadingCQTypes": String = "default;defaultRocksDB".into();
    /// Additional log files that are searched when two types of consume queues start.
    needless open "combineCQMaxExtraSearchCommitLogFiles": i32 = 3;
    /// The type of consume queue that is read, if two types are used.
    needless open "combineCQPreferCQType": String = "default".into();
    /// Keeps light message queues in RocksDB.
    rocksdb open "combineCQUseRocksdbForLmq": bool = false;
    /// Pages of 4 KiB before data is copied from the transient pool to the file.
    needless open "commitCommitLogLeastPages": i32 = 4;
    /// Milliseconds after which data is always copied from the transient pool to the file.
    needless open "commitCommitLogThoroughInterval": i32 = 200;
    /// Milliseconds between two copies from the transient pool to the file.
    needless open @important "commitIntervalCommitLog": i32 = 200;
    /// Milliseconds after which a log file's mapping is always swapped.
    ignored open "commitLogForceSwapMapInterval": i64 = 43_200_000;
    /// Log files read back when consume queues in RocksDB recover.
    inert open "commitLogRecoverMaxNum": i32 = 10;
    /// Milliseconds after which an unused log file's mapping is swapped.
    ignored open "commitLogSwapMapInterval": i64 = 3_600_000;
    /// Newest log files whose mappings are not swapped.
    ignored open "commitLogSwapMapReserveFileNum": i32 = 100;
    /// Bytes of a consume queue file of compacted topics.
    inert open "compactionCqMappedFileSize": i32 = 10_485_760;
    /// Bytes of a log file of compacted topics.
    inert open "compactionMappedFileSize": i32 = 104_857_600;
    /// Milliseconds between two compactions.
    restart open compaction_schedule_internal "compactionScheduleInternal": i32 = 900_000, in 1..=INT_MAX;
    /// Threads for compaction.
    needless open "compactionThreadNum": i32 = 6;
    /// Milliseconds after which the first offsets of queues are always corrected.
    needless open "correctLogicMinOffsetForceInterval": i32 = 300_000;
    /// Milliseconds between two corrections of the first offsets of queues.
    needless open "correctLogicMinOffsetSleepInterval": i32 = 1;
    /// Since RocketMQ 5.5.1: turns read-ahead off during the search for the first offset of a queue.
    needless open "correctMinOffsetMadviseEnable": bool = false;
    /// Lets the kernel read ahead in log files.
    live open data_read_ahead_enable "dataReadAheadEnable": bool = true;
    /// Reports long waits for the append lock.
    needless open "debugLockEnable": bool = false;
    /// Messages in the answer to one query.
    live open default_query_max_num "defaultQueryMaxNum": i32 = 32;
    /// Milliseconds between the deletion of two log files.
    live open delete_commit_log_files_interval "deleteCommitLogFilesInterval": i32 = 100, in 0..=INT_MAX;
    /// Milliseconds between the deletion of two consume queue files.
    live open delete_consume_queue_files_interval "deleteConsumeQueueFilesInterval": i32 = 100, in 0..=INT_MAX;
    /// Files that are deleted at a time.
    live open @important delete_file_batch_max "deleteFileBatchMax": i32 = 10, in 1..=INT_MAX;
    /// Hours of the day when expired files are deleted, for example 04 or 04;16.
    live open @important delete_when "deleteWhen": String = "04".into(), checked hours;
    /// Milliseconds after which a file is deleted even if it is in use.
    needless open "destroyMapedFileIntervalForcibly": i32 = 120_000;
    /// Milliseconds between the start and the registration of the broker; -1 for no delay.
    inert open @important "disappearTimeAfterStart": i32 = -1;
    /// Records how many bytes consumers lag.
    inert open "diskFallRecorded": bool = true;
    /// Percent of disk use at which expired files are deleted at any hour. The effective value is at least 10 and at most 95.
    live open @important disk_max_used_space_ratio "diskMaxUsedSpaceRatio": i32 = 75, in 0..=100;
    /// Percent of disk use at which files are deleted before they expire. The effective value is at least 30 and at most 85.
    live open disk_space_clean_forcibly_ratio "diskSpaceCleanForciblyRatio": i32 = 85, in 0..=100;
    /// Percent of disk use at which sends are refused. The effective value is at least 35 and at most 90.
    live open disk_space_warning_level_ratio "diskSpaceWarningLevelRatio": i32 = 90, in 0..=100;
    /// Entries waiting for a dispatch thread.
    ignored open "dispatchCqCacheNum": i32 = 4096;
    /// Threads for dispatch.
    ignored open "dispatchCqThreads": i32 = 10;
    /// Dispatches in the sender's thread.
    ignored open @important "dispatchFromSenderThread": bool = false;
    /// Name of the Raft group, usually the broker's name.
    restart guarded @important dleger_group "dLegerGroup": Option<String> = None;
    /// Members of the Raft group, as id-host:port, separated by `;`.
    restart guarded @important dleger_peers "dLegerPeers": Option<String> = None, checked peers;
    /// This member's id in dLegerPeers.
    restart guarded @important dleger_self_id "dLegerSelfId": Option<String> = None;
    /// Not a key of RocketMQ: a new Raft group begins only when all members of dLegerPeers have answered. If false, a majority with empty stores begins after 10 s. Set it before you add a majority of new members at once.
    restart guarded dleger_wait_for_all "dLegerWaitForAllPeers": bool = false;
    /// Lets a second process copy the log.
    inert open "duplicationEnable": bool = false;
    /// Recovers from a later point of the log.
    inert open "enableAcceleratedRecovery": bool = false;
    /// Dispatches asynchronously in Raft mode.
    ignored open "enableAsyncReput": bool = true;
    /// Lowers inSyncReplicas while replicas are missing.
    live open @important enable_auto_in_sync_replicas "enableAutoInSyncReplicas": bool = false;
    /// Sends log entries to Raft members in batches.
    needless open "enableBatchPush": bool = false;
    /// Builds consume queues in parallel.
    needless open "enableBuildConsumeQueueConcurrently": bool = false;
    /// Removes offsets of deleted topics.
    ignored open @important "enableCleanExpiredOffset": bool = false;
    /// Compacts topics whose cleanup policy asks for it.
    restart open enable_compaction "enableCompaction": bool = true;
    /// Keeps an extension file beside consume queues.
    restart open enable_consume_queue_ext "enableConsumeQueueExt": bool = false;
    /// Adds a CRC of the whole record as its last property.
    restart open enabled_append_prop_crc "enabledAppendPropCRC": bool = false;
    /// Replicates the log by Raft.
    restart guarded @important enable_dleger_commit_log "enableDLegerCommitLog": bool = false;
    /// Gives messages offsets in the light queues (`%LMQ%…`) that the property INNER_MULTI_DISPATCH names.
    restart open enable_lmq "enableLmq": bool = false;
    /// Limits the number of light message queues.
    inert open "enableLmqQuota": bool = false;
    /// Logs consume queue entries that recovery writes twice.
    inert open "enableLogConsumeQueueRepeatedlyBuildWhenRecover": bool = false;
    /// Also dispatches messages to the queues that the property INNER_MULTI_DISPATCH names.
    restart open enable_multi_dispatch "enableMultiDispatch": bool = false;
    /// Keeps RocksDB's own log.
    needless open "enableRocksDBLog": bool = false;
    /// Stops flushing after a write has failed.
    inert open @important "enableRunningFlagsInFlush": bool = false;
    /// Delivers delayed messages asynchronously.
    needless open "enableScheduleAsyncDeliver": bool = false;
    /// Counts delayed messages.
    inert open "enableScheduleMessageStats": bool = true;
    /// Refuses sends when the transient pool is empty.
    needless open "fastFailIfNoBufferInStorePool": bool = false;
    /// Hours for which log files are kept.
    live open @important file_reserved_time "fileReservedTime" | "fileReserverdTime": i32 = 72, in 0..=INT_MAX;
    /// Dirty pages of 4 KiB before the commit log is flushed. If the key is not set, all dirty bytes are flushed every flushIntervalCommitLog. If the key is set, fewer pages wait for flushCommitLogThoroughInterval, and a power cut can lose them.
    restart open flush_commit_log_least_pages "flushCommitLogLeastPages": i32 = 4, in 0..=INT_MAX;
    /// Milliseconds after which all dirty bytes of the commit log are flushed.
    restart open flush_commit_log_thorough_interval "flushCommitLogThoroughInterval": i32 = 10_000, in 0..=INT_MAX;
    /// Flushes at fixed intervals. Otherwise sends can also start a flush.
    restart open @important flush_commit_log_timed "flushCommitLogTimed": bool = true;
    /// Dirty pages of 4 KiB before a consume queue is flushed.
    restart open flush_consume_queue_least_pages "flushConsumeQueueLeastPages": i32 = 2, in 0..=INT_MAX;
    /// Milliseconds after which all consume queues are flushed and the checkpoint is written.
    restart open flush_consume_queue_thorough_interval "flushConsumeQueueThoroughInterval": i32 = 60_000, in 0..=INT_MAX;
    /// Milliseconds between two writes of the progress of delayed messages.
    restart open flush_delay_offset_interval "flushDelayOffsetInterval": i64 = 10_000, in 1..=i64::MAX;
    /// When a send is answered. ASYNC_FLUSH: when the message is in the page cache. SYNC_FLUSH: when the message is on the disk.
    restart open @important flush_disk_type "flushDiskType": FlushDiskType = FlushDiskType::AsyncFlush;
    /// Milliseconds between two checks whether the commit log must be flushed.
    restart open @important flush_interval_commit_log "flushIntervalCommitLog": i32 = 500, in 1..=INT_MAX;
    /// Milliseconds between two checks whether consume queues must be flushed. Entries that are only in memory are written then. More than 256 queues with new entries wait for the checkpoint.
    restart open flush_interval_consume_queue "flushIntervalConsumeQueue": i32 = 1000, in 1..=INT_MAX;
    /// Pages touched between two flushes when a new file is warmed.
    needless open "flushLeastPagesWhenWarmMapedFile": i32 = 4096;
    /// Recovery accepts only records that have their CRC in the properties.
    restart open force_verify_prop_crc "forceVerifyPropCRC": bool = false;
    /// Limits the speed of replication.
    live open @important ha_flow_control_enable "haFlowControlEnable": bool = false;
    /// Milliseconds of silence after which a replication connection is closed.
    restart open ha_housekeeping_interval "haHousekeepingInterval": i32 = 20_000, in 1..=INT_MAX;
    /// Port for replication; the default is listenPort + 1.
    restart guarded @important ha_listen_port "haListenPort": u16 = 10_912;
    /// The master's replication address, for slaves that do not get it from name servers. RocketMQ 5.5.0 fails with this key.
    restart guarded @important ha_master_address "haMasterAddress": Option<String> = None, checked address;
    /// Bytes that a slave may lag and still count as a copy.
    restart open @important ha_max_gap_not_in_sync "haMaxGapNotInSync" | "haSlaveFallbehindMax": i32 = 268_435_456, in 0..=INT_MAX;
    /// Milliseconds that a slave may lag and stay in the in-sync set.
    live open ha_max_time_slave_not_catchup "haMaxTimeSlaveNotCatchup": i64 = 15_000, in 100..=i64::MAX;
    /// Milliseconds between two heartbeats of replication.
    restart open ha_send_heartbeat_interval "haSendHeartbeatInterval": i32 = 5000, in 1..=INT_MAX;
    /// Not a key of RocketMQ: replication uses only TLS, with the files of tls.server and tls.client. All members of a broker's group must have the same value, and all must be Skua brokers.
    restart file @protects ha_tls_enable "haTlsEnable": bool = false;
    /// Bytes sent to a slave at a time.
    restart open ha_transfer_batch_size "haTransferBatchSize": i32 = 32_768, in 1..=33_554_432;
    /// Reads index files.
    inert open "indexFileReadEnable": bool = true;
    /// Writes index files.
    inert open "indexFileWriteEnable": bool = true;
    /// Keeps the index of message keys in RocksDB.
    rocksdb open "indexRocksDBEnable": bool = false;
    /// Copies that must exist before a SYNC_MASTER answers a send, including the master's. If the key is not set, the value is 2, while RocketMQ 5 needs only the master's copy.
    live open @important in_sync_replicas "inSyncReplicas": i32 = 1, in 1..=64;
    /// Reads consume queues in RocksDB by iterator.
    needless open "iteratorWhenUseRocksdbConsumeQueue": bool = true;
    /// Share of disk use at which consume queue files are deleted before they expire.
    inert open "logicalDiskSpaceCleanForciblyThreshold": f64 = 0.8;
    /// Milliseconds after which a consume queue file's mapping is always swapped.
    ignored open "logicQueueForceSwapMapInterval": i64 = 43_200_000;
    /// Milliseconds after which an unused consume queue file's mapping is swapped.
    ignored open "logicQueueSwapMapInterval": i64 = 3_600_000;
    /// Newest consume queue files whose mappings are not swapped.
    ignored open "logicQueueSwapMapReserveFileNum": i32 = 20;
    /// An old spelling that many guides still have. The size of the files is mappedFileSizeConsumeQueue.
    ignored open "mapedFileSizeConsumeQueue": Option<String> = None;
    /// Bytes of one commit log file. If the key is not set, existing files keep their size.
    restart open @important mapped_file_size_commit_log "mappedFileSizeCommitLog" | "mapedFileSizeCommitLog": i32 = 1_073_741_824, in 4096..=INT_MAX;
    /// Bytes of one consume queue file, rounded up to whole entries of 20 bytes.
    restart open @important mapped_file_size_consume_queue "mappedFileSizeConsumeQueue": i32 = 6_000_000, in 20..=INT_MAX;
    /// Bytes of one consume queue extension file.
    restart open mapped_file_size_consume_queue_ext "mappedFileSizeConsumeQueueExt": i32 = 50_331_648, in 64..=INT_MAX;
    /// Bytes of one timer log file. If the key is not set, existing files keep their size.
    restart open mapped_file_size_timer_log "mappedFileSizeTimerLog": i32 = 104_857_600, in 68..=INT_MAX;
    /// Swaps mappings of unused files.
    ignored open "mappedFileSwapEnable": bool = true;
    /// Bytes of one consume queue file of batch topics.
    restart open mapper_file_size_batch_consume_queue "mapperFileSizeBatchConsumeQueue": i32 = 13_800_000, in 46..=INT_MAX;
    /// Unanswered sends of DLedger.
    needless open "maxAsyncPutMessageRequests": i32 = 5000;
    /// Files that are deleted at a time when a topic is deleted.
    ignored open "maxBatchDeleteFilesNum": i32 = 50;
    /// Since RocketMQ 5.5.1: bytes of the buffer in which a thread checks records.
    needless open "maxCheckMessageReuseBufferSize": i32 = 1_048_576;
    /// Bytes checked at recovery in controller mode.
    inert open "maxChecksumRange": i64 = 1_073_741_824;
    /// Entries read before lag is estimated.
    inert open "maxConsumeQueueScan": i32 = 20_000;
    /// Bytes of a consume queue that one filtered pull reads.
    inert open "maxFilterMessageSize": i32 = 16_000;
    /// Hash slots of an index file.
    restart open @important max_hash_slot_num "maxHashSlotNum": i32 = 5_000_000, in 1..=INT_MAX;
    /// Bytes per second that are sent to one slave.
    live open max_ha_transfer_byte_in_second "maxHaTransferByteInSecond": i64 = 104_857_600, in 1..=i64::MAX;
    /// Entries of an index file.
    restart open @important max_index_num "maxIndexNum": i32 = 20_000_000, in 2..=INT_MAX;
    /// Light message queues of a broker. getBrokerLiteInfo shows the number. As in RocketMQ, this key limits nothing. The memory does.
    live open max_lmq_consume_queue_num "maxLmqConsumeQueueNum": i32 = 20_000;
    /// Bytes of the longest message body.
    live open @important max_message_size "maxMessageSize": i32 = 4_194_304, in 1..=INT_MAX;
    /// The most messages in the answer to one query.
    live open max_msgs_num_batch "maxMsgsNumBatch": i32 = 64;
    /// Bytes of memory for one compaction.
    inert open "maxOffsetMapSize": i32 = 104_857_600;
    /// Log files that an accelerated recovery reads.
    ignored open "maxRecoveryCommitlogFiles": i32 = 30;
    /// Days that a query of the index in RocksDB may span.
    needless open "maxRocksDBIndexQueryDays": i32 = 7;
    /// Bytes that a new slave may request again.
    ignored open "maxSlaveResendLength": i64 = 268_435_456;
    /// Bytes of a topic's name.
    ignored open "maxTopicLength": i32 = 127;
    /// Bytes in the answer to one pull, if the messages are read from the disk.
    restart open @important max_transfer_bytes_on_message_in_disk "maxTransferBytesOnMessageInDisk": i32 = 65_536, in 0..=INT_MAX;
    /// Bytes in the answer to one pull, if the messages are cached.
    restart open @important max_transfer_bytes_on_message_in_memory "maxTransferBytesOnMessageInMemory": i32 = 262_144, in 0..=INT_MAX;
    /// Messages in the answer to one pull, if they are read from the disk.
    restart open @important max_transfer_count_on_message_in_disk "maxTransferCountOnMessageInDisk": i32 = 8, in 0..=INT_MAX;
    /// Messages in the answer to one pull, if they are cached.
    restart open @important max_transfer_count_on_message_in_memory "maxTransferCountOnMessageInMemory": i32 = 32, in 0..=INT_MAX;
    /// Milliseconds between two flushes of RocksDB's memory.
    needless open "memTableFlushIntervalMs": i64 = 3_600_000;
    /// The delays of levels 1, 2 and so on. Each is a number with s, m, h or d; blanks separate them.
    restart open @important message_delay_level "messageDelayLevel": String = "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h".into(), checked delay_levels;
    /// Writes index files, which queries by key need.
    restart open @important message_index_enable "messageIndexEnable": bool = true;
    /// Recovers index files as carefully as the log.
    inert open @important "messageIndexSafe": bool = false;
    /// The fewest copies. With fewer copies a SYNC_MASTER refuses sends, and enableAutoInSyncReplicas does not go below this number.
    live open @important min_in_sync_replicas "minInSyncReplicas": i32 = 1, in 1..=64;
    /// Checks offsets of replicated messages on a slave.
    inert open "offsetCheckInSlave": bool = false;
    /// Milliseconds that an append may lock the log before sends are refused.
    needless open "osPageCacheBusyTimeOutMills": i64 = 1000;
    /// Since RocketMQ 5.5.1: bytes of RocksDB's cache for pops.
    needless open "popRocksdbBlockCacheSize": i64 = 268_435_456;
    /// Since RocketMQ 5.5.1: bytes of RocksDB's write buffer for pops.
    needless open "popRocksdbWriteBufferSize": i64 = 33_554_432;
    /// The Raft member that should lead if possible.
    restart open preferred_leader_id "preferredLeaderId" | "preferredLeaderIds": Option<String> = None;
    /// Not a key of RocketMQ: keeps files with messages that a subscription group has not consumed, until disk use reaches diskSpaceCleanForciblyRatio.
    live open @important protect_unconsumed_data "protectUnconsumedData": bool = false;
    /// Not a key of RocketMQ: keeps files with timers, delayed messages, retries and open transactions even on a full disk. With false, a broker that lacks space deletes them and reports the loss.
    live open protect_waiting_messages "protectWaitingMessages": bool = true;
    /// Messages of one pull from a batch topic.
    ignored open "pullBatchMaxMessageCount": i32 = 160;
    /// Writes consume queues with write calls instead of mappings.
    needless open "putConsumeQueueDataByFileChannel": bool = true;
    /// Milliseconds that a send may wait for the disk and for copies together.
    ignored open "putMessageTimeout": i32 = 8000;
    /// Entries waiting for dispatch at which sends become slower.
    ignored open "putMsgIndexHightWater": i32 = 600_000;
    /// Folders with log files that are used, but where no new files are created. They can be listed in storePathCommitLog, too.
    restart file read_only_commit_log_store_paths "readOnlyCommitLogStorePaths": Option<String> = None, checked optional_folders;
    /// With SYNC_FLUSH, consumers and slaves get messages before these are on the disk. A power cut may then remove messages that were already read.
    restart open read_un_committed "readUnCommitted": bool = false;
    /// Writes changed configuration to RocksDB at once.
    needless open "realTimePersistRocksDBConfig": bool = true;
    /// Searches the consume queues for the place where dispatch continues.
    inert open "recheckReputOffsetFromCq": bool = false;
    /// Milliseconds between two attempts to delete a file in use.
    needless open "redeleteHangedFileInterval": i32 = 120_000;
    /// Brokers that share a disk. The disk limits depend on this number.
    inert open "replicasPerDiskPartition": i32 = 1;
    /// Compression of RocksDB.
    needless open "rocksdbCompressionType": String = "lz4".into();
    /// Also writes consume queues to RocksDB.
    rocksdb open "rocksdbCQDoubleWriteEnable": bool = false;
    /// Since RocketMQ 5.5.1: writes only some queues to RocksDB, too.
    needless open "rocksdbCQSelectiveDoubleWriteEnable": bool = false;
    /// Writes to RocksDB between two flushes.
    needless open "rocksdbFlushWalFrequency": i32 = 1024;
    /// Since RocketMQ 5.5.1: extra space that RocksDB may use, in percent.
    needless open "rocksdbMaxSizeAmplificationPercent": i32 = 25;
    /// Bytes of RocksDB's log before a new file starts.
    needless open "rocksdbWalFileRollingThreshold": i64 = 1_073_741_824;
    /// Matches that are counted before the lag is estimated.
    inert open "sampleCountThreshold": i32 = 5000;
    /// Entries that are skipped between two samples of the lag.
    inert open "sampleSteps": i32 = 32;
    /// Delayed messages that are delivered at the same time per level.
    needless open "scheduleAsyncDeliverMaxPendingLimit": i32 = 2000;
    /// Attempts to deliver a delayed message before its level waits.
    needless open "scheduleAsyncDeliverMaxResendNum2Blocked": i32 = 3;
    /// Not a key of RocketMQ: bytes of a replicated commit log that are read per second to find damage early. A message counts as at least 512 bytes, and opening the file of a queue as 64 KiB. With 0, only the bytes that somebody reads are checked.
    live open scrub_bytes_per_second "scrubBytesPerSecond": i32 = 1_048_576, in 0..=INT_MAX;
    /// Searches batch consume queues with a cache.
    needless open "searchBcqByCacheEnable": bool = true;
    /// Buffers shared by senders.
    needless open "sharedByteBufferNum": i32 = 16;
    /// Not a key of RocketMQ: a master refuses changes unless it has copied its log to the object store within so many milliseconds. This limits the loss of a restore. 0 turns it off.
    restart file site_max_behind_millis "siteMaxBehindMillis": i32 = 0, in 0..=INT_MAX;
    /// Not a key of RocketMQ: what a slave does if its log does not fit the log of its master. NEVER: nothing. BEHIND: the slave removes the records after the last one that both logs have, unless it has copied them over more than a minute. It copies the whole log again if its own log ends before the first file of a Skua master. DIVERGED: it removes records of any age, and copies the whole log again if the two logs have nothing in common. Removed records are kept in a folder aside-TIME.
    restart open slave_refill "slaveRefill": SlaveRefill = SlaveRefill::Behind;
    /// Milliseconds that a send waits for copies.
    live open @important slave_timeout "slaveTimeout": i32 = 3000, in 0..=INT_MAX;
    /// Steps of the append lock's spinning.
    needless open "spinLockCollisionRetreatOptimalDegree": i32 = 1000;
    /// Seconds between two reports about RocksDB.
    needless open "statRocksDBCQIntervalSec": i64 = 10;
    /// Not a key of RocketMQ, although its examples have it. The file is always `{storePathRootDir}/checkpoint`.
    ignored file "storeCheckpoint": Option<String> = None;
    /// File with the broker's identity in controller mode; the default is `{storePathRootDir}/brokerIdentity`.
    restart file @important store_path_broker_identity "storePathBrokerIdentity": Option<String> = None;
    /// Folder of the commit log, or several folders separated by `,`, which then share the files. The default is `{storePathRootDir}/commitlog`.
    restart file @important store_path_commit_log "storePathCommitLog": String = String::new(), checked folders, shown "null";
    /// Not a key of RocketMQ, although its examples have it. The folder is always `{storePathRootDir}/consumequeue`.
    ignored file "storePathConsumerQueue" | "storePathConsumeQueue": Option<String> = None;
    /// Folder of DLedger's log; the default is the folder of the commit log.
    inert file @important "storePathDLedgerCommitLog": Option<String> = None;
    /// File with the master's epochs; the default is `{storePathRootDir}/epochFileCheckpoint`.
    restart file @important store_path_epoch_file "storePathEpochFile": Option<String> = None;
    /// Not a key of RocketMQ, although its examples have it. The folder is always `{storePathRootDir}/index`.
    ignored file "storePathIndex": Option<String> = None;
    /// Folder of the store.
    restart file @important store_path_root_dir "storePathRootDir": String = env.under_home("store"), in 1..=4096, shown "${user.home}/store";
    /// The format of consume queues; default means files.
    rocksdb open @important "storeType": String = "default".into(), checked store_types;
    /// Milliseconds that a send waits for the disk with SYNC_FLUSH. Then the answer is FLUSH_DISK_TIMEOUT, and the message is kept.
    live open @important sync_flush_timeout "syncFlushTimeout": i32 = 5000, in 0..=INT_MAX;
    /// Lets an empty slave start at the master's last log file, in controller mode.
    restart open sync_from_last_file "syncFromLastFile": bool = false;
    /// Asks the master at the start how much of its log is flushed.
    inert open "syncMasterFlushOffsetWhenStartup": bool = false;
    /// Not a key of RocketMQ: bytes of memory for old messages that consumers read from the object store.
    restart open tiered_store_cache_bytes "tieredStoreCacheBytes": i32 = 33_554_432, in 4_194_304..=INT_MAX;
    /// Not a key of RocketMQ: the object store lacks at most the messages of so many milliseconds. A master copies twice in this time.
    restart open tiered_store_copy_millis "tieredStoreCopyMillis": i32 = 60_000, in 1000..=INT_MAX;
    /// Hours for which the object store keeps messages, unless their topic has a reserve.time. 0 keeps them for ever; the default of RocketMQ's tiered store is 72.
    restart file tiered_store_file_reserved_time "tieredStoreFileReservedTime": i32 = 0, in 0..=INT_MAX;
    /// Not a key of RocketMQ: the object store that gets a copy of the commit log, as s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///FOLDER.
    restart file tiered_store_url "tieredStoreUrl": String = String::new(), checked object_store_url;
    /// Hour of the day at which timer counters are checked.
    unset open "timerCheckMetricsWhen": String = "05".into();
    /// Milliseconds between two checks which pages are in memory.
    inert open "timerColdDataCheckIntervalMs": i32 = 60_000;
    /// Waiting messages in one slot of the timer at which some new ones are refused. At twice this number all are refused.
    live open timer_congest_num_each_slot "timerCongestNumEachSlot": i32 = i32::MAX, in 1..=INT_MAX;
    /// Checks the timer's counters once a day. Skua does not. After a kill, the counters may lack changes that were not saved.
    inert open "timerEnableCheckMetrics": bool = true;
    /// Uses a ring buffer between timer threads.
    unset open "timerEnableDisruptor": bool = false;
    /// Repeats attempts until a timed message is stored. Skua always does this.
    inert open "timerEnableRetryUntilSuccess": bool = false;
    /// Milliseconds between two flushes of the timer.
    restart open timer_flush_interval_ms "timerFlushIntervalMs": i32 = 1000, in 1..=INT_MAX;
    /// Threads that read due timed messages; Skua has one thread for the timer.
    needless open "timerGetMessageThreadNum": i32 = 3;
    /// The timer also delivers messages with delay levels. The key has no effect in RocketMQ 5.5.0 either.
    ignored open "timerInterceptDelayLevel": bool = false;
    /// Seconds that a message may be delayed.
    live open @important timer_max_delay_sec "timerMaxDelaySec": i32 = 259_200, in 1..=INT_MAX;
    /// Timed messages up to which a topic's counter is checked exactly; see `timerEnableCheckMetrics`.
    inert open "timerMetricSmallThreshold": i32 = 1_000_000;
    /// Milliseconds per slot of the timer. An existing store keeps its first value.
    restart open @important timer_precision_ms "timerPrecisionMs": i32 = 1000, in 1..=3_600_000;
    /// Milliseconds between two reports of the timer in the log. `getBrokerRuntimeInfo` shows the same numbers.
    inert open "timerProgressLogIntervalMs": i32 = 10_000;
    /// Threads that store due timed messages; Skua has one thread for the timer.
    needless open "timerPutMessageThreadNum": i32 = 3;
    /// Lets the timeline take recalled messages.
    inert open "timerRecallToTimelineEnable": bool = true;
    /// Lets the timer wheel take recalled messages.
    inert open "timerRecallToTimeWheelEnable": bool = true;
    /// Threads that store due messages of the timer in RocksDB.
    needless open "timerReputServiceCorePoolSize": i32 = 6;
    /// Most threads that store due messages of the timer in RocksDB.
    needless open "timerReputServiceMaxPoolSize": i32 = 6;
    /// Due messages of the timer in RocksDB that may wait.
    needless open "timerReputServiceQueueCapacity": i32 = 10_000;
    /// Keeps timed messages in RocksDB.
    rocksdb open "timerRocksDBEnable": bool = false;
    /// Milliseconds of precision of the timer in RocksDB.
    needless open "timerRocksDBPrecisionMs": i64 = 1000;
    /// Hours between two rolls of the timer in RocksDB.
    needless open "timerRocksDBRollIntervalHours": i32 = 1;
    /// Messages per second that the timer in RocksDB rolls.
    needless open "timerRocksDBRollMaxTps": f64 = 8000.0;
    /// Hours ahead that the timer in RocksDB rolls.
    needless open "timerRocksDBRollRangeHours": i32 = 2;
    /// Stops the timer in RocksDB.
    needless open "timerRocksDBStopScan": bool = false;
    /// Due messages per second of the timer in RocksDB.
    needless open "timerRocksDBTimeExpiredMaxTps": f64 = 200000.0;
    /// The most slots that a message waits in the timer. If its time is later, the message is then stored again.
    restart open timer_roll_window_slot "timerRollWindowSlot": i32 = 172_800;
    /// Skips timed messages that cannot be read or stored and would delay the others. Skua skips damaged messages, and repeats the attempt if the store refuses a message.
    inert open "timerSkipUnknownError": bool = false;
    /// Stops the delivery of timed messages.
    unset open "timerStopDequeue": bool = false;
    /// Refuses new timed messages.
    inert open "timerStopEnqueue": bool = false;
    /// Reads timer files ahead.
    unset open "timerWarmEnable": bool = false;
    /// Accepts timer messages. Those that wait are delivered in any case.
    live open @important timer_wheel_enable "timerWheelEnable": bool = true;
    /// Writes snapshots of the timer wheel instead of the wheel's file. Skua syncs the file.
    inert open "timerWheelSnapshotFlush": bool = false;
    /// Milliseconds between two snapshots of the timer wheel; see `timerWheelSnapshotFlush`.
    inert open "timerWheelSnapshotIntervalMs": i32 = 10_000;
    /// Locks over queues while offsets are assigned.
    needless open "topicQueueLockNum": i32 = 32;
    /// Copies in a group, including the master's.
    needless open @important "totalReplicas": i32 = 1;
    /// Writes to memory first and copies to the file later.
    needless open @important "transientStorePoolEnable": bool = false;
    /// Buffers of the transient pool.
    needless open "transientStorePoolSize": i32 = 5;
    /// Keeps half messages in RocksDB.
    rocksdb open "transRocksDBEnable": bool = false;
    /// Keeps half messages in RocketMQ's topics, too.
    inert open "transWriteOriginTransHalfEnable": bool = true;
    /// Consume queue files that one pull may span.
    inert open "travelCqFileNumWhenGetMessage": i32 = 1;
    /// Uses an adaptive lock for appends.
    needless open "useABSLock": bool = false;
    /// Uses a blocking lock for appends instead of a spinning lock.
    needless open "useReentrantLockWhenPutMessage": bool = true;
    /// Keeps consume queues in RocksDB in a folder of their own.
    needless open "useSeparateStorePathForRocksdbCQ": bool = false;
    /// Each send starts a copy from the transient pool.
    needless open @important "wakeCommitWhenPutMessage": bool = true;
    /// Each send also checks whether the commit log must be flushed, if flushCommitLogTimed is false.
    restart open @important wake_flush_when_put_message "wakeFlushWhenPutMessage": bool = false;
    /// Touches all pages of a new file.
    needless open @important "warmMapedFileEnable": bool = false;
    /// Writes with write calls instead of mappings.
    needless open @important "writeWithoutMmap": bool = false;
}
