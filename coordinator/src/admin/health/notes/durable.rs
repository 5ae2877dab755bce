//! Makes marks last until an operator dismisses them. PostgreSQL empties the table of notes in a crash or a failover. So each mark
//! is first written to the audit, which also has its dismissal. A coordinator that starts writes the open marks back.

use serde_json::{Value, json};

use crate::decision_log::notes::NoteChanges;
use crate::decision_log::{AuditDraft, AuditKind, AuditPage, DecisionLog, DecisionLogError};

/// The name of a mark's entries in the audit. Logs have stored it, so it must stay.
const NOTICE: &str = "notice";

const PAGE: u32 = 200;

/// The marks that the audit has, as far as it was read.
#[derive(Debug, Default)]
pub(super) struct OpenMarks {
    read_through: u64,
    is_complete: bool,
    marks: NoteChanges,
}

impl OpenMarks {
    /// The marks that nobody has dismissed. It is safe to cancel this, and the next call goes on where it has stopped.
    pub(super) async fn read(&mut self, log: &dyn DecisionLog) -> Result<&NoteChanges, DecisionLogError> {
        while !self.is_complete && loses_notes(log) {
            let entries = log.audit(AuditPage::After(self.read_through), PAGE).await?;
            self.is_complete = entries.is_empty();
            for entry in entries {
                self.read_through = entry.number;
                self.follow(&entry.draft);
            }
        }
        Ok(&self.marks)
    }

    /// They are in the table of notes again.
    pub(super) fn restored(&mut self) {
        self.marks.clear();
    }

    fn follow(&mut self, entry: &AuditDraft) {
        let before = || serde_json::from_str::<Value>(&entry.before).unwrap_or_default();
        match (entry.act.as_str(), entry.kind) {
            (NOTICE, AuditKind::Begun) => {
                for (name, content) in before()["marks"].as_object().into_iter().flatten() {
                    self.marks.extend(
                        content.as_str().and_then(|it| hex::decode(it).ok()).map(|it| (name.clone(), it)),
                    );
                }
            }
            ("dismiss", AuditKind::Done) => {
                for name in before()["targets"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                    self.marks.remove(name);
                }
            }
            _ => {}
        }
    }
}

/// Writes new marks of the problems `ids` to the audit. Durable on return.
pub(super) async fn record(
    log: &dyn DecisionLog,
    who: &str,
    ids: &str,
    marks: &NoteChanges,
) -> Result<(), DecisionLogError> {
    if marks.is_empty() || !loses_notes(log) {
        return Ok(());
    }
    let marks: serde_json::Map<_, _> =
        marks.iter().map(|(name, content)| (name.clone(), hex::encode(content).into())).collect();
    let begun = AuditDraft {
        kind: AuditKind::Begun,
        begun: None,
        who: who.to_owned(),
        origin: "coordinator".to_owned(),
        act: NOTICE.to_owned(),
        target: ids.to_owned(),
        reason: "this problem needs an operator".to_owned(),
        plan: String::new(),
        before: json!({ "marks": marks }).to_string(),
        after: String::new(),
        result: String::new(),
        incarnation: None,
    };
    let number = log.append_audit(&begun).await?.number;
    let result = "it is listed until it is dismissed".to_owned();
    log.append_audit(&AuditDraft {
        kind: AuditKind::Done,
        begun: Some(number),
        before: String::new(),
        result,
        ..begun
    })
    .await
    .map(drop)
}

fn loses_notes(log: &dyn DecisionLog) -> bool {
    log.kind() == "postgres"
}
