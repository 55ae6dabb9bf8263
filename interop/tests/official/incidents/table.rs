//! Each incident, with the answers that the tools must give.

pub(crate) struct Incident {
    pub name: &'static str,
    /// The code of its only finding. Empty if only Prometheus can see it.
    pub finding: &'static str,
    /// Codes that this finding must hide, because they have the same cause.
    pub hides: &'static [&'static str],
    /// The alerts that must fire. A second word is the value of one of the alert's labels.
    pub alerts: &'static [&'static str],
    /// The status of `/ready` at the affected server, and a part of its text.
    pub ready: Option<(u16, &'static str)>,
}

const DEFAULTS: Incident = Incident { name: "", finding: "", hides: &[], alerts: &[], ready: None };

macro_rules! incidents {
    ($($id:ident = $name:literal, $finding:literal, $alerts:tt $(, $field:ident: $value:expr)*;)*) => {
        $(#[allow(clippy::needless_update)]
        pub(crate) const $id: Incident =
            Incident { name: $name, finding: $finding, alerts: &$alerts, $($field: $value,)* ..DEFAULTS };)*
        pub(crate) const ALL: &[&Incident] = &[$(&$id),*];
    };
}

incidents! {
    STUCK = "a message blocks an ordered queue", "queue-stuck", ["SkuaQueueStuck"];
    DEAD_LETTERS = "new dead letters", "dead-letters", ["SkuaDeadLetters"];
    SUBSCRIPTIONS = "subscriptions differ", "subscriptions-differ", ["SkuaGroupFault subscriptions_differ"];
    UNORDERED = "an ordered topic has a group that is not ordered", "group-not-ordered", ["SkuaGroupFault unordered"];
    MIXED = "remoting and gRPC consumers are in one group", "group-mixed", ["SkuaGroupFault mixed"];
    GIVEN_UP = "a transaction is given up", "transactions-given-up", ["SkuaTransactionsGivenUp"];
    STRANDED = "no route leads to some messages", "messages-stranded", ["SkuaFinding messages-stranded"];
    RULES = "rules exist while access control is off", "rules-not-enforced", ["SkuaFinding rules-not-enforced"];
    CERTIFICATE = "a certificate is near its end", "certificate-expires", ["SkuaCertificateExpires"];
    DESCRIPTORS = "file descriptors run out", "descriptors", ["SkuaFileDescriptors"];
    OBJECT_STORE = "the object store takes no more objects", "object-store-fails", ["SkuaObjectStoreBehind"],
        hides: &["object-store-behind"];
    MANY_WAIT = "100,001 messages wait for a group", "group-without-consumer", ["SkuaGroupLags many"];
    OLD_WAITS = "a message has waited for 20 minutes", "group-without-consumer", ["SkuaGroupLags late"];
    CLOCK = "a clock is wrong", "clock-apart", ["SkuaClockWrong"];
    NAME_SERVER = "the name server is down", "name-server-dead", ["SkuaDown", "SkuaNotRegistered", "SkuaSurveyFails"],
        ready: Some((200, "not registered"));
    STORE_FAILED = "the store cannot write a file", "not-ready", ["SkuaStoreFailed"], ready: Some((503, "commitlog"));
    DISK_FILLS = "a producer fills the disk", "disk-fills", ["SkuaDiskFills", "SkuaDiskFillsSoon"];
    WILL_LOSE = "a group does not read while the disk fills", "group-without-consumer", ["SkuaUnreadLossSoon"];
    DISK_FULL = "the disk is full", "disk-full", ["SkuaDiskFull", "SkuaDiskFills", "SkuaRequestsFail disk_full"],
        hides: &["not-ready"], ready: Some((503, "messages are refused"));
    UNREAD_DELETED = "unread messages are deleted", "unread-deleted", ["SkuaUnreadDeleted"];
    DAMAGE = "the commit log is damaged while the slave is away", "log-damaged", ["SkuaLogDamaged"];
    SLAVE_GONE = "a slave is stopped", "broker-gone", ["SkuaBrokerLost"];
    SLAVE_LAGS = "a slave is far behind", "replication-lag", ["SkuaReplicationLag"];
    SLAVE_CUT = "the slave of a synchronous master stops following", "slave-not-following",
        ["SkuaSlaveNotFollowing", "SkuaTooFewSlaves", "SkuaRequestsFail slave_not_available"],
        hides: &["master-without-slave"], ready: Some((200, "does not follow"));
    HELD = "messages wait for a synchronous slave", "messages-held", ["SkuaTooFewSlaves"],
        ready: Some((200, "only when a slave has them"));
    SLAVE_SLOW = "the network to a synchronous slave is slow", "", ["SkuaSendsSlow"];
    DIVERGED = "a slave has other messages than its master", "slave-not-following", ["SkuaReplicationDiverged"],
        hides: &["not-ready"], ready: Some((503, "replication stands still"));
    TWO_MASTERS = "two masters have one name", "broker-duplicate", ["SkuaBrokerDuplicate"];
    MEMBER_AWAY = "a Raft member is away", "raft-member-silent", ["SkuaGroupMemberLags", "SkuaBrokerLost"],
        hides: &["broker-gone"];
    MEMBER_STALLED = "a Raft member is heard, but has no space to advance", "disk-full", ["SkuaGroupMemberLags", "SkuaDiskFull"],
        hides: &["raft-member-stalled"], ready: Some((503, "messages are refused"));
    NO_QUORUM = "a Raft group has no quorum", "no-master", ["SkuaGroupWithoutLeader", "SkuaNoMaster"],
        hides: &["broker-gone"], ready: Some((200, "knows no leader"));
    NO_CONTROLLER = "the controllers have no leader", "controller-no-leader", ["SkuaControllerWithoutLeader"],
        hides: &["controller-unreachable"], ready: Some((503, "no controller answers"));
    NO_ELECTABLE = "the controllers can elect no replica", "no-electable-replica", ["SkuaNoMaster"], hides: &["no-master"];
}
