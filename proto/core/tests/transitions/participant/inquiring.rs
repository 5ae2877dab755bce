//! A branch in doubt and its inquiries.

use super::*;

#[test]
fn an_inquiry_without_an_answer_is_repeated() {
    let mut core = Core::new();
    assert_eq!(core.feed(found(1)), [inquiry(1)]);
    for round in 1..4 {
        let at = NOW + Config::default().inquiry_interval * round;
        assert_eq!(core.0.poll_timeout(), Some(at));
        core.0.handle_timeout(at);
        assert_eq!(core.0.poll_command(), Some(inquiry(1)));
    }
}

/// C3, C10.
#[test]
fn a_branch_that_is_found_prepared_inquires_and_follows_the_answer() {
    let mut core = Core::new();
    assert_eq!(core.feed(found(1)), [inquiry(1)]);
    assert_eq!(core.feed(found(1)), [], "not again so soon");
    let later = NOW + Duration::from_secs(1);
    assert_eq!(core.feed_at(found(1), later), [inquiry(1)]);
    let answer = |answer| Event::InquiryAnswered { key: key(), answer };
    assert_eq!(core.feed(answer(InquiryAnswer::Wait { owner: id().incarnation })), []);
    assert_eq!(core.feed(answer(InquiryAnswer::Quarantine)), [Command::ReportQuarantine { key: key() }]);
    assert_eq!(core.feed_at(found(1), later + Duration::from_secs(1)), [inquiry(1)]);
    assert_eq!(core.feed(answer(InquiryAnswer::Quarantine)), [], "it is reported once");
    let slowly = NOW + Config::default().quarantine_interval;
    assert_eq!(core.0.poll_timeout(), Some(slowly), "without a scan, too");
    core.0.handle_timeout(slowly);
    assert_eq!(core.0.poll_command(), Some(inquiry(1)));
    assert_eq!(core.feed(answer(InquiryAnswer::Abort)), [run_abort(Some(evidence(1)))]);
    assert_eq!(core.feed(answer(InquiryAnswer::Abort)), [], "a late answer");
    assert_eq!(core.feed(ended(BranchOutcome::Aborted)), []);
}

#[test]
fn a_later_scan_makes_a_prepared_branch_inquire() {
    let mut core = Core::prepared();
    assert_eq!(core.feed(found(1)), []);
    let later = NOW + Duration::from_secs(1);
    assert_eq!(core.feed_at(found(1), later), [inquiry(1)]);
    let answer = InquiryAnswer::Commit(evidence(1));
    let orders = core.feed(Event::InquiryAnswered { key: key(), answer });
    assert_eq!(orders, [run_commit(None)], "the result of a scan may be out of date");
}

/// D8.
#[test]
fn a_prepared_branch_inquires_without_a_scan_until_it_knows_the_decision() {
    let mut core = Core::prepared();
    let mut at = core.0.poll_timeout().expect("there is a time to inquire");
    assert_eq!(at, NOW + Config::default().patience);
    for _ in 0..3 {
        core.0.handle_timeout(at);
        assert_eq!(core.0.poll_command(), Some(inquiry(1)));
        let answer = InquiryAnswer::Wait { owner: id().incarnation };
        assert_eq!(core.feed_at(Event::InquiryAnswered { key: key(), answer }, at), []);
        let next = core.0.poll_timeout().expect("there is a time to inquire again");
        assert_eq!(next, at + Config::default().inquiry_interval);
        at = next;
    }
    let answer = InquiryAnswer::Abort;
    assert_eq!(
        core.feed_at(Event::InquiryAnswered { key: key(), answer }, at),
        [run_abort(Some(evidence(1)))]
    );
    assert_eq!(core.0.poll_timeout(), None);
}

/// D5.
#[test]
fn a_branch_that_reappears_after_its_end_inquires_again() {
    let mut core = Core::committed();
    assert_eq!(core.feed(found(1)), [], "the scan has probably read it before its end");
    assert_eq!(core.feed(commit(B)), [send_finished(B, BranchOutcome::Committed)]);
    let later = NOW + Duration::from_secs(1);
    assert_eq!(core.feed_at(found(1), later), [inquiry(1)]);
    assert!(!core.0.is_empty());
    let answer = InquiryAnswer::Commit(evidence(1));
    assert_eq!(core.feed(Event::InquiryAnswered { key: key(), answer }), [run_commit(None)]);
}

/// H3: the decided execution was committed and forgotten, and a late Prepare executed the branch again.
#[test]
fn another_execution_than_the_decided_one_is_rolled_back() {
    let mut core = Core(Participant::new(Config { remembered_max: 0, ..Config::default() }));
    core.feed(found(2));
    assert_eq!(core.feed(commit(A)), [run_commit(None)], "the resource knows the decided one");
    assert_eq!(core.feed(failed()).len(), 1);
    core.feed(found(2));
    let answer = Event::InquiryAnswered { key: key(), answer: InquiryAnswer::Abort };
    assert_eq!(core.feed(answer), [run_abort(Some(evidence(2)))], "this one was not decided");
}

/// D8: the abort hook needs the evidence for this, also if only a scan has found the branch.
#[test]
fn an_abort_after_a_scan_notices_that_a_person_has_committed_the_branch() {
    for mut core in [Core::prepared(), Core::new()] {
        let later = NOW + Config::default().patience;
        assert_eq!(core.feed_at(found(1), later), [inquiry(1)]);
        let answer = Event::InquiryAnswered { key: key(), answer: InquiryAnswer::Abort };
        assert_eq!(core.feed_at(answer, later), [run_abort(Some(evidence(1)))]);
        let overruled = BranchOutcome::Heuristic(HeuristicOutcome::Committed);
        assert_eq!(core.feed_at(ended(overruled.clone()), later), []);
        assert_eq!(core.feed_at(abort(A), later), [send_finished(A, overruled)]);
    }
}

#[test]
fn a_scan_does_not_change_the_evidence_of_the_vote() {
    let mut core = Core::prepared();
    let elsewhere = Evidence::new("x1", "7300000000000000000/1/0-99");
    let late = NOW + Duration::from_mins(1);
    core.feed_at(Event::FoundPrepared { id: id(), branch: branch(), evidence: elsewhere }, late);
    let again = Command::SendVote { to: B, id: id(), branch: branch(), vote: yes() };
    assert_eq!(core.feed_at(prepare(B), late), [again], "votes that differ would be a violation");
}

/// C11.
#[test]
fn a_refused_branch_that_is_found_prepared_repeats_its_no() {
    let mut core = Core::open();
    let vote = Vote::Abort(AbortReason::new(AbortKind::VotedNo, "0 rows and not 1"));
    core.feed(prepare(A));
    core.feed(Event::PrepareFinished { key: key(), vote: vote.clone() });
    for minutes in 1..3 {
        let later = NOW + Duration::from_mins(minutes);
        assert_eq!(core.feed_at(found(1), later), [inquiry(1)]);
        let again = Command::SendVote { to: B, id: id(), branch: branch(), vote: vote.clone() };
        assert_eq!(core.feed_at(prepare(B), later), [again]);
    }
}

/// C11: an earlier yes may have been counted, so the no ends nothing.
#[test]
fn a_branch_that_is_only_known_from_a_scan_votes_no_and_follows_the_decision() {
    let mut core = Core::new();
    core.feed(found(1));
    assert!(matches!(core.feed(prepare(A))[..], [Command::SendVote { vote: Vote::Abort(_), .. }]));
    assert_eq!(core.feed(commit(A)), [run_commit(None)]);
}
