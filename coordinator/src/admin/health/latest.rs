//! Keeps the latest overview for a short time. Scrapes and pages share it, so that databases are read once a
//! second at most, and only for a part of the time. A request from a person starts a new look, which all waiting
//! requests share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pactum_proto::v1;
use pactum_timers::coordinator::WAITING_VALID;
use parking_lot::RwLock;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// An answer is also valid for at least this many times as long as it took to make.
const REST: u32 = 3;

/// How new an answer must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    /// One that is still valid.
    Recent,
    /// One whose look began after the request.
    New,
}

/// The latest answer: see the top of this file. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Latest(Arc<Inside>);

#[derive(Debug, Default)]
struct Inside {
    /// Held during a look. Other requests wait for its answer.
    looking: Mutex<()>,
    last: RwLock<Option<Kept>>,
    /// Since when looks have found these servers of the log without a vote, by address.
    without_votes: parking_lot::Mutex<BTreeMap<String, Instant>>,
}

#[derive(Clone, Debug)]
struct Kept {
    begun: Instant,
    good_until: Instant,
    answer: Arc<v1::GetOverviewResponse>,
}

impl Latest {
    /// The latest answer, or a new one if that is too old.
    pub(super) async fn current(
        &self,
        wanted: Wanted,
        look: impl AsyncFnOnce() -> v1::GetOverviewResponse,
    ) -> Arc<v1::GetOverviewResponse> {
        let asked = Instant::now();
        let _turn = self.0.looking.lock().await;
        let begun = Instant::now();
        let is_good = |kept: &Kept| match wanted {
            Wanted::Recent => begun < kept.good_until,
            // With equal times, the look may have come first.
            Wanted::New => asked < kept.begun,
        };
        if let Some(kept) = self.kept().filter(is_good) {
            return kept.answer;
        }
        let answer = look().await;
        self.put(answer, begun, WAITING_VALID.get().max(begun.elapsed() * REST))
    }

    /// Stores an answer that was made separately, by a look that began at `begun`.
    pub(super) fn keep(
        &self,
        answer: v1::GetOverviewResponse,
        begun: Instant,
    ) -> Arc<v1::GetOverviewResponse> {
        self.put(answer, begun, WAITING_VALID.get())
    }

    /// For how long looks have found each server without a vote on something. For a moment that is normal, for example
    /// while a coordinator starts.
    pub(super) fn without_votes(
        &self,
        servers: Vec<v1::LogServer>,
        now: Instant,
    ) -> Vec<(v1::LogServer, Duration)> {
        let mut since = self.0.without_votes.lock();
        since.retain(|address, _| servers.iter().any(|one| one.address == *address && one.without_vote > 0));
        let length = |server: v1::LogServer| {
            let length = if server.without_vote > 0 {
                now - *since.entry(server.address.clone()).or_insert(now)
            } else {
                Duration::ZERO
            };
            (server, length)
        };
        servers.into_iter().map(length).collect()
    }

    /// The last answer, however old; `None` before the first.
    pub(crate) fn last(&self) -> Option<Arc<v1::GetOverviewResponse>> {
        self.kept().map(|kept| kept.answer)
    }

    /// The last answer, if its look began within this time.
    pub(in crate::admin) fn newer_than(&self, age: Duration) -> Option<Arc<v1::GetOverviewResponse>> {
        self.kept().filter(|kept| kept.begun.elapsed() < age).map(|kept| kept.answer)
    }

    /// The next request gets a new look, since an act has changed the state.
    pub(in crate::admin) fn expire(&self) {
        if let Some(kept) = self.0.last.write().as_mut() {
            kept.good_until = kept.begun;
        }
    }

    fn kept(&self) -> Option<Kept> {
        self.0.last.read().clone()
    }

    fn put(
        &self,
        answer: v1::GetOverviewResponse,
        begun: Instant,
        good_for: Duration,
    ) -> Arc<v1::GetOverviewResponse> {
        let answer = Arc::new(answer);
        let kept = Kept { begun, good_until: Instant::now() + good_for, answer: Arc::clone(&answer) };
        *self.0.last.write() = Some(kept);
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(summary: &str) -> v1::GetOverviewResponse {
        let problem = v1::Problem { cause: summary.to_owned(), ..v1::Problem::default() };
        v1::GetOverviewResponse { problems: vec![problem], ..v1::GetOverviewResponse::default() }
    }

    fn summary(answer: &v1::GetOverviewResponse) -> &str {
        &answer.problems[0].cause
    }

    #[tokio::test]
    async fn who_asks_at_the_same_time_gets_the_same_answer_and_who_asks_later_a_new_one() {
        let latest = Latest::default();
        assert!(latest.last().is_none());
        let first = async || {
            tokio::task::yield_now().await;
            answer("first")
        };
        let recent = Wanted::Recent;
        let (one, two) =
            tokio::join!(latest.current(recent, first), latest.current(recent, async || answer("second")));
        assert_eq!((summary(&one), summary(&two)), ("first", "first"));
        latest.put(answer("old"), Instant::now(), Duration::ZERO);
        assert_eq!(summary(&latest.last().unwrap()), "old");
        assert_eq!(summary(&*latest.current(recent, async || answer("new")).await), "new");
    }

    #[test]
    fn how_long_a_server_has_had_no_vote_is_counted_from_the_first_look() {
        let latest = Latest::default();
        let start = Instant::now();
        let look = |without_vote, seconds| {
            let server = v1::LogServer { address: "a".into(), without_vote, ..v1::LogServer::default() };
            latest.without_votes(vec![server], start + Duration::from_secs(seconds))[0].1.as_secs()
        };
        assert_eq!([look(1, 0), look(2, 7), look(0, 8), look(1, 9), look(1, 10)], [0, 7, 0, 0, 1]);
    }

    #[tokio::test]
    async fn a_person_gets_a_look_that_began_after_the_question_and_shares_it() {
        let latest = Latest::default();
        let before = latest.current(Wanted::Recent, async || {
            tokio::task::yield_now().await;
            answer("before the question")
        });
        let looks = std::cell::Cell::new(0);
        let look = async || {
            looks.set(looks.get() + 1);
            answer("after it")
        };
        let (_, one, two) =
            tokio::join!(before, latest.current(Wanted::New, &look), latest.current(Wanted::New, &look));
        assert_eq!((summary(&one), summary(&two), looks.get()), ("after it", "after it", 1));
        assert_eq!(summary(&*latest.current(Wanted::Recent, &look).await), "after it");
        latest.current(Wanted::New, &look).await;
        assert_eq!(looks.get(), 2, "a later question");
    }
}
