//! Statistics and state: 28, 202, 208, 303, 315, 317, 770007, 770008.

use bytestring::ByteString;

use super::headers;

headers! {
    /// The answer's body is [`crate::body::KvTable`].
    request GetBrokerRuntimeInfo => () {}

    /// Java: `GetTopicStatsInfoRequestHeader`; the answer's body is
    /// [`crate::body::TopicStats`].
    request GetTopicStatsInfo => () {
        topic: ByteString,
    }

    /// Java: `GetConsumeStatsRequestHeader`; the answer's body is
    /// [`crate::body::ConsumeStats`].
    request GetConsumeStats => () {
        consumer_group: ByteString,
        topic: Option<ByteString>,
        /// Topics, separated by `;`.
        topic_list: Option<ByteString>,
    }

    /// Java: `GetConsumeStatsInBrokerHeader`; the answer's body is
    /// [`crate::body::BrokerConsumeStats`].
    request GetBrokerConsumeStats => () {
        is_order: bool,
    }

    /// Skua only. The answer's body is a [`crate::body::SummaryPage`] of [`crate::body::GroupSummary`].
    request GetGroupSums => () {
        /// The page begins after this name.
        after: Option<ByteString>,
    }

    /// Skua only. The answer's body is a list of [`crate::refusals::Refusal`].
    request GetRefusals => () {}

    /// Skua only. The body is a [`crate::body::ProxyReport`].
    request ReportProxy => () {}

    /// Skua only. The answer's body is a list of [`crate::body::LoggedError`], the newest first.
    request GetLoggedErrors => () {}

    /// Skua only. The answer's body is a list of the topics and groups that stay.
    request DropDeletions => () {}

    /// Skua only. The answer's body is [`crate::body::GroupSummary`].
    request GetSumsOfGroup => () {
        group: ByteString,
    }

    /// Skua only. The answer's body is a [`crate::body::SummaryPage`] of [`crate::body::TopicSummary`].
    request GetTopicSums => () {
        /// The page begins after this name.
        after: Option<ByteString>,
        /// The page has only this topic.
        only: Option<ByteString>,
    }

    /// Java: `QueryConsumeTimeSpanRequestHeader`; the answer's body is
    /// [`crate::body::ConsumeTimeSpans`].
    request QueryConsumeTimeSpan => () {
        topic: ByteString,
        group: ByteString,
    }

    /// Java: `ViewBrokerStatsDataRequestHeader`; the answer's body is
    /// [`crate::body::BrokerStats`].
    request ViewBrokerStatsData => () {
        stats_name: ByteString,
        stats_key: ByteString,
    }
}
