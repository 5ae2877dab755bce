//! The same JSON as the command's `-o json`.

use pactum_documents::{AuditEntryView, TransactionView};
use pactum_proto::v1;
use serde_json::{Value, json};

/// One transaction, as in `pactum tx show -o json`.
pub(super) fn transaction(from: &v1::Transaction) -> Value {
    json!(TransactionView::from(from.clone()))
}

/// One audit entry, as in `pactum audit export`. It is complete, so that its hash can be computed again.
pub(super) fn audit_entry(from: &v1::AuditEntry) -> Value {
    json!(AuditEntryView::from(from.clone()))
}
