//! Fetches the overview of a cluster: its problems, its nodes, and its waiting transactions.

use pactum_proto::v1;
use pactum_proto::v1::problems_service_client::ProblemsServiceClient;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

use super::token::Authorization;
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
    pub(crate) fn problems_client(
        &self,
    ) -> ProblemsServiceClient<InterceptedService<Channel, Authorization>> {
        ProblemsServiceClient::with_interceptor(self.channel.clone(), self.token.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub(crate) async fn overview(&self, look: Look) -> Result<v1::GetOverviewResponse, Failure> {
        self.call(Effect::None, self.problems_client().get_overview(look.request())).await
    }
}
