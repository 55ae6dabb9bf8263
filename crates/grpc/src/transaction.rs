//! EndTransaction: the producer has decided about its half message.

use skua_protocol::request::{
    EndTransaction, TRANSACTION_COMMIT, TRANSACTION_ROLLBACK, TRANSACTION_UNKNOWN,
};

use crate::brokers::Destination;
use crate::client::Caller;
use crate::endpoint::Endpoint;
use crate::error::{GrpcError, ok};
use crate::handle::TransactionId;
use crate::proto::{
    Code, EndTransactionRequest, EndTransactionResponse, TransactionResolution, TransactionSource,
};

impl Endpoint {
    pub(crate) async fn end_transaction(
        &self,
        caller: &Caller,
        request: EndTransactionRequest,
    ) -> Result<EndTransactionResponse, GrpcError> {
        let client = self.client(caller)?;
        let topic = self.topic_name(request.topic.as_ref())?;
        let id = TransactionId::parse(&request.transaction_id)?;
        let commit_or_rollback = match TransactionResolution::try_from(request.resolution) {
            Ok(TransactionResolution::Commit) => TRANSACTION_COMMIT,
            Ok(TransactionResolution::Rollback) => TRANSACTION_ROLLBACK,
            Ok(TransactionResolution::Unspecified) => TRANSACTION_UNKNOWN,
            Err(_) => {
                let text =
                    format!("resolution {}: accepted are COMMIT, ROLLBACK", request.resolution);
                return Err(GrpcError::new(Code::BadRequest, text));
            }
        };
        let end = EndTransaction {
            topic: Some(topic.as_str().into()),
            producer_group: topic.into(),
            tran_state_table_offset: id.queue_offset,
            commit_log_offset: id.physical_offset,
            commit_or_rollback,
            from_transaction_check: Some(
                request.source == TransactionSource::SourceServerCheck as i32,
            ),
            msg_id: Some(request.message_id.into()),
            transaction_id: Some(id.message_id.as_str().into()),
        };
        self.answer_to(caller, &client, Destination::Named(&id.broker), &end).await?;
        Ok(EndTransactionResponse { status: Some(ok()) })
    }
}
