//! Opens stored messages for clients. The bodies of some have to be decompressed, and all are hashed.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use futures_util::{Stream, StreamExt, stream};
use skua_protocol::Command;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::record::{FLAG_COMPRESSED, Message as Stored};
use skua_protocol::service::ServiceOutcome;
use tokio::sync::oneshot;
use tonic::Status;

use crate::endpoint::Endpoint;
use crate::handle::ReceiptHandle;
use crate::message::deliver;
use crate::proto::{Message, Resource};
use crate::runtime::LimitedWork;

/// Shorter bodies are opened at once.
const INLINE_DECOMPRESS_LEN_MAX: usize = 64 << 10;

/// The contents of a long answer.
pub(crate) type MessageStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl Endpoint {
    /// An answer with messages. Each is opened when the connection takes it, so that an answer that
    /// nobody reads needs no more memory than the stored messages.
    pub(crate) fn open_each<T: Send + 'static>(
        self: &Arc<Self>,
        owner: QuotaOwner,
        [first, last]: [T; 2],
        messages: Vec<(Stored, Option<ReceiptHandle>)>,
        topic: Resource,
        content: fn(Message) -> T,
    ) -> MessageStream<T> {
        // The port may refuse a part with decompressed bodies. The pause ends that part before the answer
        // ends, so that its messages still count as unseen.
        let mut pauses = messages.iter().any(|(stored, _)| stored.sys_flag & FLAG_COMPRESSED != 0);
        let mut last = Some(Ok(last));
        let end = stream::poll_fn(move |context| {
            if std::mem::take(&mut pauses) {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            Poll::Ready(last.take())
        });
        let endpoint = self.clone();
        let opened = stream::iter(messages).then(move |(stored, handle)| {
            let (endpoint, owner, topic) = (endpoint.clone(), owner.clone(), topic.clone());
            async move { endpoint.open(owner, stored, topic, handle).await.map(content) }
        });
        Box::pin(stream::iter([Ok(first)]).chain(opened).chain(end))
    }

    async fn open(
        &self,
        owner: QuotaOwner,
        stored: Stored,
        topic: Resource,
        handle: Option<ReceiptHandle>,
    ) -> Result<Message, Status> {
        let body_max = self.options.message.body_max;
        if stored.sys_flag & FLAG_COMPRESSED == 0 && stored.body.len() <= INLINE_DECOMPRESS_LEN_MAX
        {
            return Ok(deliver(&stored, topic, handle.as_ref(), body_max));
        }
        let permit = self.runtime.permit(LimitedWork::Decompression, owner.clone()).await;
        let (send, opened) = oneshot::channel();
        let work = move || {
            // The call may have ended.
            let _ = send.send(deliver(&stored, topic, handle.as_ref(), body_max));
            drop(permit);
            ServiceOutcome::Reply(Command::success())
        };
        self.runtime.blocking(owner, Box::new(work)).await;
        opened.await.map_err(|_| Status::resource_exhausted("too many requests wait for the disk"))
    }
}
