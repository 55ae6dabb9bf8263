//! Keys of the name server.

use super::config_table;
use crate::check::key_names;
use crate::value::INT_MAX;

config_table! {
    |env|
    /// The name server (Java: `NamesrvConfig`).
    pub struct NamesrvConfig("NamesrvConfig");

    /// Threads for route requests.
    needless open "clientRequestThreadPoolNums": i32 = 8;
    /// Route requests that may wait for a thread.
    needless open "clientRequestThreadPoolQueueCapacity": i32 = 50_000;
    /// Asks another environment for routes that are not found.
    inert open "clusterTest": bool = false;
    /// Keys that no request may change, separated by `;`.
    restart file @protects config_black_list "configBlackList": String = "configBlackList;configStorePath;kvConfigPath".into(), checked key_names;
    /// File that updateNamesrvConfig writes. With the option -c, it is the file given there.
    restart file @important config_store_path "configStorePath": String = env.under_home("namesrv/namesrv.properties"), in 1..=4096, shown "${user.home}/namesrv/namesrv.properties";
    /// Threads for other requests.
    needless open "defaultThreadPoolNums": i32 = 16;
    /// Other requests that may wait for a thread.
    needless open "defaultThreadPoolQueueCapacity": i32 = 10_000;
    /// Removes a topic from a broker of RocketMQ whose registration no longer lists it. Skua's brokers always do that.
    live open delete_topic_with_broker_registration "deleteTopicWithBrokerRegistration": bool = false;
    /// Answers requests for the list of all topics.
    live open enable_all_topic_list "enableAllTopicList": bool = true;
    /// Runs a controller in the name server, on its own port from controllerDLegerPeers.
    restart file enable_controller "enableControllerInNamesrv": bool = false;
    /// Answers requests for the topics of a cluster or of a kind.
    live open enable_topic_list "enableTopicList": bool = true;
    /// Not a key of RocketMQ: a second port. Clients that ask there get the externalAddr of each broker. 0 means no such port.
    restart guarded external_listen_port "externalListenPort": u16 = 0;
    /// File of the key-value configuration.
    restart file @important kv_config_path "kvConfigPath": String = env.under_home("namesrv/kvConfig.json"), in 1..=4096, shown "${user.home}/namesrv/kvConfig.json";
    /// Refuses route requests for waitSecondsForService after the start, until brokers have registered.
    live open need_wait_for_service "needWaitForService": bool = false;
    /// Tells the brokers of a group when the smallest id of a live broker has changed.
    live open notify_min_broker_id_changed "notifyMinBrokerIdChanged": bool = false;
    /// Sends the order configuration of a topic with its route.
    live open @important order_message_enable "orderMessageEnable": bool = false;
    /// Environment whose name server clusterTest asks.
    inert open "productEnvName": String = "center".into();
    /// Sends the order configuration to brokers that register.
    live open return_order_topic_config_to_broker "returnOrderTopicConfigToBroker": bool = true;
    /// Folder of the RocketMQ installation. Skua does not need it.
    needless file @important "rocketmqHome": Option<String> = env.installation(), shown "$ROCKETMQ_HOME";
    /// Milliseconds between two scans for silent brokers.
    live open @important scan_not_active_broker_interval "scanNotActiveBrokerInterval": u64 = 5000, in 1..=i64::MAX;
    /// Shows a slave as the master while its master is missing.
    live open support_acting_master "supportActingMaster": bool = false;
    /// Brokers that may wait until they are unregistered.
    needless open "unRegisterBrokerQueueCapacity": i32 = 3000;
    /// Seconds after the start in which brokers register. /ready answers 503 meanwhile, and needWaitForService refuses route requests.
    live open wait_seconds_for_service "waitSecondsForService": i32 = 45, in 0..=INT_MAX;
}
