//! The right that a request needs. [`RequestCode`](crate::RequestCode) has one for each request;
//! `skua-acl` decides who has it.

crate::named! {
    /// An action on a resource (Java: `Action`).
    Action {
        Unknown = "Unknown",
        All = "All",
        Any = "Any",
        Pub = "Pub",
        Sub = "Sub",
        Create = "Create",
        Update = "Update",
        Delete = "Delete",
        Get = "Get",
        List = "List",
    }
}

/// The right that a request needs. Where several actions are listed, any of them is enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredPermission {
    /// Every known user may send the request.
    Known,
    /// The actions on the broker's cluster.
    Cluster(&'static [Action]),
    /// The actions on users and rules, which belong to the cluster. With the access control lists
    /// of RocketMQ 4, only administrators have them. A request that `Reads` and needs `Update`
    /// also needs a bound signature.
    Users(&'static [Action]),
    /// The actions on every topic and group that these fields name. A request that lacks a field is
    /// refused. If the handler finds a record by its offset or id, the sender also needs the
    /// actions on the topic of that record.
    On(&'static [Action], &'static [ResourceField]),
    /// `Pub` on the topic in this field; `Sub` on the group if the topic is a group's retry topic.
    Send(&'static str),
    /// `Pub` on the topic in this field, unless it is the cluster's topic for replies.
    Reply(&'static str),
    /// The actions on `topic` and on `consumerGroup`.
    Consume(&'static [Action]),
    /// `Sub` on `consumerGroup` and on `topic`, which may be a retry topic of popped messages.
    Acknowledge,
    /// Any right on the topic in this field.
    Route(&'static str),
    /// The right depends on topics and groups in the body.
    Body(BodyResources),
}

/// A field that names topics or groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceField {
    Topic(&'static str),
    Group(&'static str),
    /// Several names, separated by this character.
    TopicList(&'static str, char),
    GroupList(&'static str, char),
    /// A field that may be missing or blank. Then no right is needed for it.
    Maybe(&'static ResourceField),
}

/// The content of a request's body, for requests whose fields name no topic or group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyResources {
    /// `Sub` on the groups and topics of all consumers.
    Heartbeat,
    /// `Sub` on the group and the topic whose queues are assigned.
    Assignment,
    /// `Sub` on the group and the topics whose queues it locks.
    QueueLocks,
    /// `Sub` on the groups and topics of all acknowledged messages.
    Acknowledgements,
    /// `Sub` on the groups and topics of all lite subscriptions.
    LiteSubscriptions,
    /// `Create` on all topics.
    Topics,
    /// `Create` or `Update` on the group.
    OneGroup,
    /// `Create` or `Update` on all groups.
    Groups,
    /// `Delete` on all topics.
    DeletedTopics,
    /// `Delete` on all groups.
    DeletedGroups,
    /// `Update` on the group that gets another request mode.
    RequestMode,
}
