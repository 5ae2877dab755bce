use super::*;

const GID: &str = "01010101-0101-0101-0101-010101010101";

/// Both branches have voted in PostgreSQL, and `bank-b` has no participant.
fn transaction(state: State) -> v1::Transaction {
    let branch = |id, resource: &str| v1::BranchStatus {
        branch: Some(v1::Branch { id, resource: resource.into(), ..v1::Branch::default() }),
        vote: "commit".into(),
        evidence: Some(Evidence::new("4294968031", "74/00000001/2F/A0").into()),
        attached: id == 1,
        ..v1::BranchStatus::default()
    };
    v1::Transaction {
        id: Some(v1::TransactionId { gid: vec![1; 16], incarnation: vec![2; 16] }),
        state: state.into(),
        branches: vec![branch(1, "bank-a"), branch(2, "bank-b")],
        ..v1::Transaction::default()
    }
}

fn acts(transaction: &v1::Transaction) -> Vec<Act> {
    steps(transaction).into_iter().map(|step| step.act).collect()
}

#[test]
fn only_an_undecided_transaction_is_resolved_and_only_if_its_commit_cannot_be_lost() {
    for state in [State::Active, State::Preparing, State::Undecided] {
        assert_eq!(acts(&transaction(state)), [Act::Resolve]);
        let held =
            v1::Transaction { waits_for: "an operator: the log went back".into(), ..transaction(state) };
        assert!(!acts(&held).contains(&Act::Resolve));
    }
    for state in [State::Deciding, State::Committing, State::Aborting, State::Committed, State::Aborted] {
        assert!(!acts(&transaction(state)).contains(&Act::Resolve), "{state:?}");
    }
}

#[test]
fn one_command_finishes_all_databases_unless_it_would_be_refused() {
    let mut transaction = transaction(State::Committing);
    let databases = r#"--database "$DB_BANK_A" --database "$DB_BANK_B""#;
    assert_eq!(
        steps(&transaction)[0].command,
        format!(r#"pactum branch finish {GID} {databases} --log "$LOG" --reason TEXT"#)
    );

    let mut with_store = transaction.clone();
    with_store.branches[1].evidence = Some(Evidence::of_store("label").into());
    assert_eq!(acts(&with_store)[0], Act::Look);

    transaction.branches[0].last_error = "connection refused".into();
    assert_eq!(acts(&transaction)[0], Act::Look);
    transaction.branches[1].attached = true;
    assert_eq!(acts(&transaction), [Act::Retry]);
    transaction.branches[0].attempts = ATTEMPTS_OFTEN;
    assert!(steps(&transaction)[1].command.contains("overrule"));
}

#[test]
fn a_branch_is_overruled_only_against_a_decision_and_through_its_participant() {
    let allowed = |state| {
        let transaction = transaction(state);
        [(0, true), (0, false), (1, true), (1, false)]
            .map(|(at, commit)| may_overrule(&transaction, &transaction.branches[at], commit))
    };
    assert_eq!(allowed(State::Preparing), [false; 4]);
    assert_eq!(allowed(State::Committing), [false, true, false, false]);
    assert_eq!(allowed(State::Aborting), [true, false, false, false]);
}

#[test]
fn a_split_commit_has_a_query_for_each_committed_branch_in_postgres() {
    let mut transaction = transaction(State::Committed);
    assert_eq!(steps(&transaction), []);

    transaction.set_heuristic(BranchOutcome::HeuristicMixed);
    transaction.branches[0].set_outcome(BranchOutcome::Committed);
    transaction.branches[1].set_outcome(BranchOutcome::HeuristicAborted);
    assert_eq!(acts(&transaction), [Act::Look, Act::Forget]);
    assert!(steps(&transaction)[0].command.contains("xmin = ''735''"));

    transaction.branches[0].evidence = Some(Evidence::new("735", "identity/1").into());
    assert_eq!(acts(&transaction), [Act::Forget], "MySQL cannot tell");
}
