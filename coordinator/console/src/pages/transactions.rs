//! The list of transactions, with its filters in the URL, and the search for an id.

use askama::Template;
use axum::Extension;
use axum::extract::{Query, State};
use axum::response::{IntoResponse as _, Redirect, Response};
use pactum_access::gate::Visitor;
use pactum_access::link;
use pactum_documents::STUCK_AFTER;
use pactum_proto::error::{ErrorCode, ErrorFacts};
use pactum_proto::v1;
use pactum_proto::v1::TransactionState;
use serde::Deserialize;

use super::frame::{Frame, Problem, refused, render};
use crate::console::Console;
use crate::live::Live;
use crate::show::{self, Row};

/// Transactions on a page.
const PAGE: u32 = 50;

/// The filters of a list, as in its URL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct ListQuery {
    /// One of [`TABS`].
    show: String,
    filter: String,
    state: String,
    /// `1` is the earlier spelling of `show=all`.
    finished: String,
    page: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Search {
    id: String,
}

/// The values of `show`, with their labels. They select what `pactum tx list` does without a flag, and with `--in-doubt`,
/// `--stuck` and `--finished`.
const TABS: [(&str, &str); 4] = [("", "Open"), ("in-doubt", "In doubt"), ("stuck", "Stuck"), ("all", "All")];

/// The states to choose from.
const STATES: [TransactionState; 8] = [
    TransactionState::Active,
    TransactionState::Preparing,
    TransactionState::Deciding,
    TransactionState::Committing,
    TransactionState::Aborting,
    TransactionState::Committed,
    TransactionState::Aborted,
    TransactionState::Undecided,
];

impl ListQuery {
    /// The request for the service.
    ///
    /// # Errors
    /// What is wrong with the filters, as a message for the user. The service checks the conditions.
    pub(crate) fn request(&self) -> Result<v1::ListTransactionsRequest, String> {
        let tab = self.tab();
        if !TABS.iter().any(|(known, _)| *known == tab) {
            return Err(format!("show: {tab:?} is not one of in-doubt, stuck, all"));
        }
        let state = match self.state.as_str() {
            "" => TransactionState::Unspecified,
            name => STATES
                .into_iter()
                .find(|state| show::state(*state).text == name)
                .ok_or_else(|| format!("{name:?} is not a state"))?,
        };

        Ok(v1::ListTransactionsRequest {
            page_size: PAGE,
            page_token: self.page.clone(),
            state: state.into(),
            in_doubt: matches!(tab, "in-doubt" | "stuck"),
            older_than: if tab == "stuck" { STUCK_AFTER.try_into().ok() } else { None },
            finished: tab == "all",
            filter: self.filter.clone(),
        })
    }

    fn tab(&self) -> &str {
        if self.show.is_empty() && self.finished == "1" { "all" } else { &self.show }
    }

    fn is_for(&self, state: &str) -> bool {
        self.state == state
    }

    /// The pairs of the URL's query.
    pub(crate) fn pairs(&self) -> [(&'static str, &str); 4] {
        [("show", self.tab()), ("filter", &self.filter), ("state", &self.state), ("page", &self.page)]
    }

    /// The URL of a list with the same conditions. `page` is empty for the first page.
    fn address(&self, tab: &str, page: &str) -> String {
        let query =
            Self { show: tab.to_owned(), finished: String::new(), page: page.to_owned(), ..self.clone() };
        format!("/transactions{}", link::query(query.pairs()))
    }
}

#[derive(Template)]
#[template(path = "transactions.html")]
struct Page {
    frame: Frame,
    query: ListQuery,
    /// The id that was searched for, and why that has failed.
    not_found: Option<(String, Problem)>,
    tabs: [Tab; TABS.len()],
    states: [&'static str; STATES.len()],
    stuck_seconds: u64,
    problem: Option<Problem>,
    rows: Vec<Row>,
    first: String,
    next: String,
}

struct Tab {
    label: &'static str,
    href: String,
    is_here: bool,
}

pub(super) async fn page(
    State(console): State<Console>,
    Extension(visitor): Extension<Visitor>,
    Query(query): Query<ListQuery>,
    Query(search): Query<Search>,
) -> Response {
    let not_found = match search.id.trim() {
        "" => None,
        id => match find(&console, &visitor, id).await {
            Ok(address) => return Redirect::to(&address).into_response(),
            Err(problem) => Some((id.to_owned(), problem)),
        },
    };
    let request = match query.request() {
        Ok(request) => request,
        Err(problem) => {
            let what = (http::StatusCode::BAD_REQUEST, "Transactions", "Transactions");
            return refused(&console, &visitor, what, problem);
        }
    };

    // Later pages show old transactions, and an update after a search would search again.
    let is_live = query.page.is_empty() && not_found.is_none();
    let live = if is_live { Live::Transactions(query.clone()) } else { Live::Still };
    let frame = Frame::new(&console, &visitor, "Transactions", "Transactions", live).await;
    let (listed, problem) = match console.service.list_transactions(visitor.ask(request)).await {
        Ok(listed) => (listed.into_inner(), None),
        // Keep the form, so that the user can correct the condition.
        Err(status) => (v1::ListTransactionsResponse::default(), Some(Problem::new(&status))),
    };

    let tab = query.tab();
    let token = listed.next_page_token;
    render(&Page {
        frame,
        not_found,
        tabs: TABS.map(|(show, label)| Tab { label, href: query.address(show, ""), is_here: show == tab }),
        states: STATES.map(|state| show::state(state).text),
        stuck_seconds: STUCK_AFTER.as_secs(),
        problem,
        rows: listed.transactions.iter().map(show::row).collect(),
        first: if query.page.is_empty() { String::new() } else { query.address(tab, "") },
        next: if token.is_empty() { String::new() } else { query.address(tab, &token) },
        query,
    })
}

/// The page of the only transaction that fits an id or a part of one. Any other text is a name, and leads to a list.
async fn find(console: &Console, visitor: &Visitor, id: &str) -> Result<String, Problem> {
    let request = visitor.ask(v1::InspectTransactionRequest { gid: id.to_owned(), examine: false });
    match console.service.inspect_transaction(request).await {
        Ok(found) => Ok(format!(
            "/transactions/{}",
            show::gid(found.into_inner().transaction.unwrap_or_default().id.as_ref())
        )),
        Err(status) if ErrorFacts::from_status(&status).known() != Some(ErrorCode::InvalidArgument) => {
            Err(Problem::new(&status))
        }
        Err(_no_id) if id.contains('"') => {
            Err(Problem::plain("This is no id, and a name with a quotation mark cannot be searched for."))
        }
        Err(_no_id) => Ok(format!(
            "/transactions{}",
            link::query([("show", "all"), ("filter", &format!("name=\"{id}\""))])
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_asked_for_as_its_address_says() {
        let query = ListQuery {
            show: String::new(),
            filter: "age>5m".into(),
            state: "committing".into(),
            finished: "1".into(),
            page: "token".into(),
        };
        let request = query.request().unwrap();
        assert_eq!(request.state(), TransactionState::Committing);
        assert_eq!((request.filter.as_str(), request.page_token.as_str()), ("age>5m", "token"));
        assert!(request.finished && !request.in_doubt);
        let address = query.address(query.tab(), "older");
        assert_eq!(address, "/transactions?show=all&filter=age%3E5m&state=committing&page=older");

        let wrong_state = ListQuery { state: "gone".into(), ..ListQuery::default() };
        let wrong_tab = ListQuery { show: "gone".into(), ..ListQuery::default() };
        for wrong in [wrong_state, wrong_tab] {
            assert!(wrong.request().unwrap_err().contains("gone"));
        }
    }

    #[test]
    fn a_stuck_transaction_is_in_doubt_and_as_old_as_for_the_command() {
        let asked = |show: &str| {
            let request = ListQuery { show: show.into(), ..ListQuery::default() }.request().unwrap();
            (request.in_doubt, request.older_than.map(|age| age.seconds), request.finished)
        };
        assert_eq!(asked("stuck"), (true, Some(30), false));
        assert_eq!(asked("in-doubt"), (true, None, false));
        assert_eq!(asked(""), (false, None, false));
    }
}
