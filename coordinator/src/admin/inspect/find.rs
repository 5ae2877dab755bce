//! Finds transactions among the open ones of all shards and in the log. An open one takes precedence over its record.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use pactum_core::coordinator::{Phase, TransactionView};
use pactum_core::id::{Branch, BranchId, Gid, TransactionId};
use pactum_core::outcome::{DecidedBranch, Details};
use pactum_proto::v1;

use super::filter::Conditions;
use crate::admin::Admin;
use crate::decision_log::{ListPage, StoredState, StoredTransaction};
use crate::error::ServiceError;
use crate::given_id::GivenId;
use crate::shard::{Inspect, Phases, Selection};

#[derive(Clone, Debug, Default)]
pub(in crate::admin) struct Found {
    pub(in crate::admin) open: Option<TransactionView>,
    pub(in crate::admin) stored: Option<StoredTransaction>,
}

impl Found {
    /// Its id.
    pub(in crate::admin) fn id(&self) -> TransactionId {
        let open = self.open.as_ref().map(|open| open.id);
        let id = open.or_else(|| self.stored.as_ref().map(|stored| stored.id));
        id.expect("what was found is open or stored")
    }

    /// The details that the application gave.
    pub(in crate::admin) fn details(&self) -> Option<&Details> {
        match (&self.open, &self.stored) {
            (Some(open), _) => Some(&open.details),
            (None, Some(stored)) => Some(match &stored.state {
                StoredState::Decided { record, .. } => &record.details,
                StoredState::Undecided { record } => &record.details,
            }),
            (None, None) => None,
        }
    }

    /// Whether this branch has committed together with the decision.
    pub(in crate::admin) fn is_last_branch(&self, id: BranchId) -> bool {
        let Some(StoredState::Decided { record, .. }) = self.stored.as_ref().map(|stored| &stored.state)
        else {
            return false;
        };
        record.branch(id).is_some_and(|decided| decided.evidence.is_of_last_branch())
    }

    /// Its branches at gateways, while their votes do not show whether they are prepared.
    fn early_branches(&self) -> Vec<(Gid, Branch)> {
        let is_early =
            self.open.as_ref().is_some_and(|open| matches!(open.phase, Phase::Active | Phase::Preparing));
        let early = self.branches().filter(|branch| is_early && branch.id.is_withdrawable());
        early.map(|branch| (self.id().gid, branch.clone())).collect()
    }

    /// Its known branches.
    pub(in crate::admin) fn branches(&self) -> impl Iterator<Item = &Branch> {
        let open = self.open.iter().flat_map(|open| &open.branches).map(|view| &view.branch);
        let stored = self.stored.iter().filter(|_| self.open.is_none());
        let (decided, undecided): (&[DecidedBranch], &[Branch]) =
            match stored.map(|stored| &stored.state).next() {
                Some(StoredState::Decided { record, .. }) => (&record.branches, &[]),
                Some(StoredState::Undecided { record }) => (&[], &record.branches),
                None => (&[], &[]),
            };
        open.chain(decided.iter().map(|decided| &decided.branch)).chain(undecided)
    }
}

/// Limit of rounds in one listing. After that it returns what it has, with a token for the rest.
const LIST_ROUNDS_MAX: usize = 20;

const PAGE_SIZE_DEFAULT: u32 = 50;
const PAGE_SIZE_MAX: u32 = 1000;

/// How many transactions a filtered listing reads in one round. This is enough to find rare matches soon, and few
/// enough not to hold up other work.
const SCAN_SIZE: u32 = 500;

/// A validated request for a list.
#[derive(Clone, Debug)]
pub(in crate::admin) struct Listing {
    size: u32,
    before: Option<Gid>,
    conditions: Conditions,
    finished: bool,
}

impl Listing {
    pub(in crate::admin) fn parse(request: &v1::ListTransactionsRequest) -> Result<Self, ServiceError> {
        let before = match request.page_token.as_str() {
            "" => None,
            token => Some(token.parse().map_err(|_malformed| {
                ServiceError::malformed("page_token", "it is not a token of this coordinator")
            })?),
        };
        let state = v1::TransactionState::try_from(request.state)
            .map_err(|_unknown| ServiceError::malformed("state", "it is not a known value"))?;
        let older_than = Duration::try_from(request.older_than.unwrap_or_default())
            .map_err(|_negative| ServiceError::malformed("older_than", "it must not be negative"))?;
        if request.page_size > PAGE_SIZE_MAX {
            return Err(ServiceError::malformed("page_size", "at most 1000 are allowed"));
        }
        let mut conditions = Conditions::parse(&request.filter)?;
        if state != v1::TransactionState::Unspecified {
            conditions.and_state(state);
        }
        if request.in_doubt {
            conditions.and_in_doubt();
        }
        if !older_than.is_zero() {
            conditions.and_older_than(older_than);
        }
        Ok(Self {
            size: if request.page_size == 0 { PAGE_SIZE_DEFAULT } else { request.page_size },
            before,
            finished: request.finished || conditions.want_finished(),
            conditions,
        })
    }
}

/// Reads the field `gid` of a request.
pub(in crate::admin) fn given_id(name: &str) -> Result<GivenId, ServiceError> {
    name.parse::<GivenId>().map_err(|error| ServiceError::malformed("gid", error.to_string()))
}

impl Admin {
    /// The only transaction that matches an id or a part of one.
    pub(in crate::admin) async fn find(&self, name: &str) -> Result<Found, ServiceError> {
        let given = given_id(name)?;
        let no_transaction = || ServiceError::NoTransaction { name: name.to_owned() };
        let part = match &given {
            GivenId::Whole(TransactionId { gid, .. }) | GivenId::Gid(gid) => {
                return self.find_exactly(*gid).await?.ok_or_else(no_transaction);
            }
            // The beginning is a time, which many gids share.
            GivenId::Part(part) | GivenId::Ends(_, part) => part.clone(),
        };
        let page = ListPage { limit: 2, before: None, part: Some(part.clone()), unfinished_only: false };
        let mut found = self.merged(Selection::Part(part), &page).await?.0.into_values();
        match (found.next(), found.next()) {
            (Some(_), Some(_)) => Err(ServiceError::Ambiguous { part: name.to_owned() }),
            (found, _) => found.filter(|found| given.fits(found.id().gid)).ok_or_else(no_transaction),
        }
    }

    /// What is known of a transaction; `None` if nothing is.
    pub(in crate::admin) async fn find_exactly(&self, gid: Gid) -> Result<Option<Found>, ServiceError> {
        let part = Some(gid.as_uuid().simple().to_string());
        let page = ListPage { limit: 1, before: None, part, unfinished_only: false };
        Ok(self.merged(Selection::One(gid), &page).await?.0.remove(&Reverse(gid)))
    }

    /// One page, newest first, and where the next one begins. With a filter, a page can be short or even empty although
    /// more follow, because each call reads a limited number of transactions.
    pub(in crate::admin) async fn list(
        &self,
        listing: &Listing,
    ) -> Result<(Vec<Found>, Option<Gid>), ServiceError> {
        let size = usize::try_from(listing.size).unwrap_or(usize::MAX);
        // One more than is shown, to find out whether there is a next page.
        let one_more = listing.size.saturating_add(1);
        let limit = if listing.conditions.is_empty() { one_more } else { one_more.max(SCAN_SIZE) };
        let phases = listing.conditions.phases();
        let (mut listed, mut last, mut before) = (Vec::new(), None, listing.before);
        for _ in 0..LIST_ROUNDS_MAX {
            let page = ListPage { limit, before, part: None, unfinished_only: !listing.finished };
            let limit = usize::try_from(limit).unwrap_or(usize::MAX);
            let (found, next) = self.merged(Selection::Page { before, limit, phases }, &page).await?;
            let mut early = Vec::new();
            if listing.conditions.ask_for_doubt() {
                early.extend(found.values().flat_map(Found::early_branches));
            }
            let prepared = self.prepared_early(early).await;
            for (Reverse(gid), found) in found {
                if !listing.conditions.hold(&found, prepared.contains(&gid)) {
                    continue;
                }
                if listed.len() == size {
                    return Ok((listed, last));
                }
                listed.push(found);
                last = Some(gid);
            }
            if next.is_none() {
                return Ok((listed, None));
            }
            before = next;
        }
        Ok((listed, before))
    }

    /// What the shards and the log hold, newest first. Any source may stop at its limit. Then the result is complete
    /// only down to the newest of these points, which is returned.
    async fn merged(
        &self,
        selection: Selection,
        page: &ListPage,
    ) -> Result<(BTreeMap<Reverse<Gid>, Found>, Option<Gid>), ServiceError> {
        let limit = usize::try_from(page.limit).unwrap_or(usize::MAX);
        let paged = matches!(selection, Selection::Page { .. });
        let mut found: BTreeMap<Reverse<Gid>, Found> = BTreeMap::new();
        let mut cut = None;
        // The log first, so that a transaction that ends meanwhile is found in at least one of the two.
        let stored =
            self.log.list(page).await.map_err(|error| ServiceError::LogFailed {
                why: crate::decision_log::causes::chain(&error),
            })?;
        if paged && stored.len() >= limit {
            cut = cut.max(stored.last().map(|last| last.id.gid));
        }
        for stored in stored {
            let gid = stored.id.gid;
            found.entry(Reverse(gid)).or_default().stored = Some(stored);
        }
        for views in self.shards.inspect(|reply| Inspect::Transactions(selection.clone(), reply)).await? {
            if paged && views.len() >= limit {
                cut = cut.max(views.last().map(|last| last.id.gid));
            }
            for view in views {
                let gid = view.id.gid;
                found.entry(Reverse(gid)).or_default().open = Some(view);
            }
        }
        if let Some(cut) = cut {
            found.retain(|Reverse(gid), _| *gid >= cut);
        }
        if matches!(selection, Selection::Page { phases, .. } if phases != Phases::Any) {
            self.add_passed_over(&mut found).await?;
        }
        Ok((found, cut))
    }

    /// Adds the current state of transactions that are open, but were left out because of their phase. Their records in
    /// the log are older.
    async fn add_passed_over(&self, found: &mut BTreeMap<Reverse<Gid>, Found>) -> Result<(), ServiceError> {
        let only_stored = found.iter().filter(|(_, found)| found.open.is_none());
        let gids: Vec<Gid> = only_stored.map(|(Reverse(gid), _)| *gid).collect();
        if gids.is_empty() {
            return Ok(());
        }
        let selection = Selection::These(gids);
        for views in self.shards.inspect(|reply| Inspect::Transactions(selection.clone(), reply)).await? {
            for view in views {
                let gid = view.id.gid;
                found.entry(Reverse(gid)).or_default().open = Some(view);
            }
        }
        Ok(())
    }
}
