//! Fetches the overview of a cluster: its problems, its nodes, and its waiting transactions. Older coordinators report only
//! the waiting transactions.

use pactum_proto::v1;
use pactum_proto::v1::problems_service_client::ProblemsServiceClient;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Response};

use super::token::Token;
use super::{Admin, Effect, MESSAGE_BYTES_MAX};
use crate::failure::Failure;

/// How much work the coordinator does to answer a request for the overview.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Look {
    /// The coordinator may return a cached overview that is up to a second old.
    Recent,
    /// The coordinator queries the log and the participants now.
    Anew,
    /// The coordinator also commits an empty transaction, to test that commits work.
    WithTrialCommit,
}

impl Look {
    fn request(self) -> v1::GetOverviewRequest {
        v1::GetOverviewRequest { try_commit: self == Self::WithTrialCommit, look_anew: self == Self::Anew }
    }
}

impl Admin {
    pub(crate) fn problems_client(&self) -> ProblemsServiceClient<InterceptedService<Channel, Token>> {
        ProblemsServiceClient::with_interceptor(self.channel.clone(), self.token.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Fetches the overview. Returns `None` if the coordinator's version does not support this call.
    pub(crate) async fn overview(&self, look: Look) -> Result<Option<v1::GetOverviewResponse>, Failure> {
        let asked = async {
            match self.problems_client().get_overview(look.request()).await {
                Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
                answer => answer.map(|response| response.map(Some)),
            }
        };
        self.call(Effect::None, asked).await
    }

    /// Fetches the waiting transactions, and the rest of the overview if the coordinator's version supports it. Both come
    /// from one answer, so they describe the same moment.
    pub(crate) async fn waiting_and_overview(
        &self,
        look: Look,
    ) -> Result<(v1::GetWaitingResponse, Option<v1::GetOverviewResponse>), Failure> {
        if let Some(mut overview) = self.overview(look).await? {
            return Ok((overview.waiting.take().unwrap_or_default(), Some(overview)));
        }

        let v1::GetOverviewRequest { try_commit, look_anew } = look.request();
        let request = v1::GetWaitingRequest { try_commit, look_anew };
        Ok((self.call(Effect::None, self.client.clone().get_waiting(request)).await?, None))
    }
}
