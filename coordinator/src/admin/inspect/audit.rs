//! Reads the audit.

use pactum_proto::v1;

use super::heuristics::page_size;
use crate::admin::Admin;
use crate::decision_log::AuditPage;
use crate::error::ServiceError;

impl Admin {
    /// One page of entries. Readers check the hash chain themselves.
    pub(in crate::admin) async fn audit_page(
        &self,
        request: v1::ListAuditRequest,
    ) -> Result<v1::ListAuditResponse, ServiceError> {
        let limit = page_size(request.page_size)?;
        let entries = match (request.after, request.before) {
            (Some(_), Some(_)) => {
                return Err(ServiceError::malformed(
                    "before",
                    "only one of `after` and `before` can be given",
                ));
            }
            // Exports and checks read in this direction, and would not notice that the end of a chain is missing.
            (Some(after), None) => self.log.whole_audit(after, limit).await,
            (None, before) => self.log.audit(AuditPage::Before(before), limit).await,
        };
        let entries = entries
            .map_err(|error| ServiceError::LogFailed { why: crate::decision_log::causes::chain(&error) })?;
        Ok(v1::ListAuditResponse { entries: entries.into_iter().map(Into::into).collect() })
    }
}
