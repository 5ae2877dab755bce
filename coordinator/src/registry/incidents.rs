//! Past events that may have left wrong rows in a database. Each becomes a mark in the log, and so a problem until an operator
//! dismisses it.

use std::collections::BTreeMap;

use pactum_core::id::{Gid, ResourceName, TransactionId};
use pactum_proto::v1;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::status::kind::{ROWS_SUSPECT, began};
use crate::status::note::MARK;

/// So many fit into one entry of the audit.
const INCIDENTS_MAX: usize = 256;

/// The marks that are not in the log yet, by the name of their note.
#[derive(Debug, Default)]
pub(crate) struct Incidents {
    unmarked: Mutex<BTreeMap<String, v1::Problem>>,
    /// Signals a new one. A crash would lose it, so it is written at once.
    pub(crate) happened: Notify,
}

impl Incidents {
    /// A transaction has stopped waiting for its branch at this resource.
    pub(crate) fn out_of_order(&self, id: TransactionId, resource: &ResourceName) {
        let text = format!(
            "transaction {} has committed out of order, without waiting for {resource}: an update there may be lost",
            id.gid
        );
        self.reported(resource, &v1::Waiting { id: Some(id.into()), text, ..v1::Waiting::default() });
    }

    /// A participant reports one, perhaps not for the first time.
    pub(crate) fn reported(&self, resource: &ResourceName, incident: &v1::Waiting) {
        let Some(gid) = incident.id.as_ref().and_then(|id| Gid::from_slice(&id.gid).ok()) else { return };
        let mark = v1::Problem {
            since: Some(began(incident).into()),
            transactions_affected: 1,
            transactions: vec![v1::AffectedTransaction { id: incident.id.clone(), ..Default::default() }],
            ..ROWS_SUSPECT.at(resource.as_str(), &incident.text)
        };
        let mut unmarked = self.unmarked.lock();
        if unmarked.len() < INCIDENTS_MAX {
            unmarked.insert(format!("{MARK}{}/{gid}", mark.id), mark);
        }
        self.happened.notify_one();
    }

    pub(crate) fn unmarked(&self) -> BTreeMap<String, v1::Problem> {
        self.unmarked.lock().clone()
    }

    /// These are in the log now.
    pub(crate) fn marked(&self, marked: &BTreeMap<String, v1::Problem>) {
        self.unmarked.lock().retain(|name, _| !marked.contains_key(name));
    }
}
