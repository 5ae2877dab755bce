//! A log and a bank's database in PostgreSQL, without a coordinator. The tests write decisions as a coordinator does,
//! and prepare branches as the SDK does.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use pactum_coordinator::decision_log::{AuditEntry, AuditPage, DecisionLog, HeuristicRecord, Proposal};
use pactum_coordinator::open_log;
use pactum_core::commit_order::{CommitOrder, Nesting};
use pactum_core::id::{
    Branch, BranchId, Gid, Incarnation, InstanceId, PreparedName, ResourceName, TransactionId,
};
use pactum_core::outcome::{DecidedBranch, Decision, DecisionRecord, LookUpResult, ProposalResult};
use pactum_core::vote::{AbortKind, AbortReason, Evidence};
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;
use pactum_timers::command::HEARTBEAT_STILL;
use sqlx::{AssertSqlSafe, Connection as _, PgConnection, Row as _};
use uuid::Uuid;

use crate::support::{NO_SERVER_IS_LATE, Ran, run_with, server_with};

const ACCOUNTS: &str = "CREATE TABLE account (id int PRIMARY KEY, balance int NOT NULL); \
                        INSERT INTO account SELECT n, 100 FROM generate_series(1, 20) n";

/// The databases and the log of one test.
pub(crate) struct Scene {
    pub(crate) server: PostgresServer,
    /// The log's own server, for tests that stop it.
    pub(crate) log_server: Option<PostgresServer>,
    pub(crate) log_url: String,
    pub(crate) bank_url: String,
    pub(crate) log: Arc<dyn DecisionLog>,
    /// The incarnation that owns the transactions.
    pub(crate) owner: Incarnation,
    /// How long a command watches the owner's heartbeat. It is short, since the first owner is no process and never beats.
    pub(crate) heartbeat_wait: Duration,
    bank: Mutex<PgConnection>,
    runtime: tokio::runtime::Runtime,
}

impl Scene {
    /// Starts one server for the log and the bank.
    pub(crate) fn new() -> Self {
        let (server, log_url) = server_with("log");
        Self::on(server, None, log_url)
    }

    /// Starts separate servers for the log and the bank.
    pub(crate) fn apart() -> Self {
        let (log_server, log_url) = server_with("log");
        Self::on(postgres::own(&[]), Some(log_server), log_url)
    }

    /// Starts one server for the bank, and for a log in the databases `log_a`, `log_b` and `log_c`.
    pub(crate) fn of_three() -> Self {
        let server = postgres::own(&[]);
        let urls = ["log_a", "log_b", "log_c"].map(|name| server.create_database(name).unwrap());
        Self::on(server, None, urls.join(" "))
    }

    fn on(server: PostgresServer, log_server: Option<PostgresServer>, log_url: String) -> Self {
        let bank_url = server.create_database("bank").unwrap();
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        let (log, owner) = runtime.block_on(async {
            for (timer, length) in NO_SERVER_IS_LATE {
                timer.set(length);
            }
            let log = open_log(&log_url).await.unwrap();
            let owner = log.start_incarnation("127.0.0.1:7600").await.unwrap();
            (log, owner)
        });
        let mut bank = runtime.block_on(PgConnection::connect(&bank_url)).unwrap();
        runtime.block_on(sqlx::raw_sql(ACCOUNTS).execute(&mut bank)).unwrap();
        let bank = Mutex::new(bank);
        let heartbeat_wait = Duration::from_millis(200);
        Self { server, log_server, log_url, bank_url, log, owner, heartbeat_wait, bank, runtime }
    }

    pub(crate) fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Runs statements in the bank's database. Returns the first value, which must be text, if there is one.
    fn in_bank(&self, sql: String) -> String {
        let mut bank = self.bank.lock().unwrap();
        let rows = self.wait(sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(&mut *bank)).unwrap();
        rows.first().map_or_default(|row| row.get(0))
    }

    /// Runs statements in the bank's database, in a new session. Returns their rows as `psql` prints them.
    pub(crate) fn sql(&self, sql: &str) -> String {
        self.server.sql("bank", sql)
    }

    /// Marks the owner as ended, as an orderly stop or a takeover does.
    pub(crate) fn owner_ends(&self) {
        self.wait(self.log.end_incarnation(self.owner)).unwrap();
    }

    /// A name for a branch of a new transaction.
    pub(crate) fn name(&self) -> PreparedName {
        self.name_of(Gid::from_uuid(Uuid::now_v7()), 1)
    }

    pub(crate) fn name_of(&self, gid: Gid, branch: u64) -> PreparedName {
        PreparedName {
            cluster: self.log.cluster().clone(),
            id: TransactionId { incarnation: self.owner, gid },
            branch: BranchId::new(branch),
        }
    }

    /// Prepares a branch that takes 10 from the account.
    pub(crate) fn prepare(&self, name: &PreparedName, account: u32) {
        let sql = format!(
            "BEGIN; UPDATE account SET balance = balance - 10 WHERE id = {account}; PREPARE TRANSACTION '{name}'"
        );
        self.in_bank(sql);
    }

    /// Prepares such a branch for a new transaction, and returns its name.
    pub(crate) fn prepared(&self, account: u32) -> PreparedName {
        let name = self.name();
        self.prepare(&name, account);
        name
    }

    /// The evidence that the vote of this prepared branch would contain.
    pub(crate) fn evidence(&self, name: &PreparedName) -> Evidence {
        let sql = format!(
            "SELECT transaction || ' ' || (SELECT system_identifier FROM pg_control_system()) || '/' \
                    || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8) || '/' || pg_current_wal_flush_lsn() \
               FROM pg_prepared_xacts WHERE gid = '{name}'"
        );
        let told = self.in_bank(sql);
        let (xid, anchor) = told.split_once(' ').unwrap();
        Evidence::new(xid, anchor)
    }

    pub(crate) fn branch(name: &PreparedName) -> Branch {
        Branch {
            id: name.branch,
            resource: ResourceName::new("bank-a").unwrap(),
            instance: InstanceId::from_uuid(Uuid::from_u128(7)),
            marker: false,
        }
    }

    /// Decides commit for the execution that is prepared now.
    pub(crate) fn decide_commit(&self, name: &PreparedName) {
        self.decide_commit_of(name, self.evidence(name));
    }

    /// Decides commit for the execution with this evidence.
    pub(crate) fn decide_commit_of(&self, name: &PreparedName, evidence: Evidence) {
        let decided = DecidedBranch { branch: Self::branch(name), evidence };
        let record = DecisionRecord {
            id: name.id,
            decision: Decision::Commit,
            reason: None,
            branches: Arc::new([decided]),
            details: Arc::default(),
        };
        self.write(record, 1);
    }

    /// Of branches that were begun in this order.
    pub(crate) fn decide_nested(&self, names: &[PreparedName]) {
        let mut details = pactum_core::outcome::Details::default();
        Nesting::new(CommitOrder::Bounded, names.iter().map(|name| name.branch)).store(&mut details);
        let decided = |name| DecidedBranch { branch: Self::branch(name), evidence: self.evidence(name) };
        let (branches, details) = (names.iter().map(decided).collect(), Arc::new(details));
        self.write(
            DecisionRecord { id: names[0].id, decision: Decision::Commit, reason: None, branches, details },
            1,
        );
    }

    pub(crate) fn decide_abort(&self, name: &PreparedName) {
        let reason = AbortReason::new(AbortKind::VotedNo, "bank-b had too little");
        self.write(DecisionRecord::abort(name.id, reason), 0);
    }

    fn write(&self, record: DecisionRecord, number: u64) {
        let results = self.wait(async {
            let mut writer = self.log.open_writer().await.unwrap();
            writer.write(self.owner, &[Proposal { record, number }]).await
        });
        assert_eq!(results, [ProposalResult::Won]);
    }

    /// Adds the marker row of a branch that has committed.
    pub(crate) fn mark_committed(&self, name: &PreparedName) {
        let (gid, incarnation, branch) = (name.id.gid, name.id.incarnation, name.branch);
        let sql = format!(
            "CREATE SCHEMA pactum_participant; CREATE TABLE pactum_participant.marker \
             (gid uuid, incarnation uuid, branch text, committed boolean, PRIMARY KEY (gid, incarnation, branch)); \
             INSERT INTO pactum_participant.marker VALUES ('{gid}', '{incarnation}', '{branch}', true)"
        );
        self.in_bank(sql);
    }

    /// The decision in the log.
    pub(crate) fn decision(&self, name: &PreparedName) -> Option<DecisionRecord> {
        match self.wait(self.log.look_up(&[name.id.gid])).unwrap().pop().unwrap() {
            LookUpResult::Stands(record) => Some(*record),
            LookUpResult::NoRecord => None,
            other @ (LookUpResult::Forgotten | LookUpResult::Unknown) => panic!("{other:?}"),
        }
    }

    pub(crate) fn heuristics(&self, name: &PreparedName) -> Vec<HeuristicRecord> {
        self.wait(self.log.heuristics(&[name.id.gid])).unwrap()
    }

    pub(crate) fn audit(&self) -> Vec<AuditEntry> {
        self.wait(self.log.audit(AuditPage::After(0), 1000)).unwrap()
    }

    /// Each entry as `kind act`, oldest first.
    pub(crate) fn audited(&self) -> Vec<String> {
        let entries = self.audit();
        entries.iter().map(|entry| format!("{} {}", entry.draft.kind.name(), entry.draft.act)).collect()
    }

    pub(crate) fn is_prepared(&self, name: &PreparedName) -> bool {
        let sql = format!("SELECT count(*)::text FROM pg_prepared_xacts WHERE gid = '{name}'");
        self.in_bank(sql) == "1"
    }

    pub(crate) fn balance(&self, account: u32) -> i64 {
        let sql = format!("SELECT balance::text FROM account WHERE id = {account}");
        self.in_bank(sql).parse().unwrap()
    }

    /// Runs `pactum branch` with this bank and this log.
    pub(crate) fn pactum(&self, args: &[&str]) -> Ran {
        run_with(&[(HEARTBEAT_STILL, self.heartbeat_wait)], &self.args(args))
    }

    pub(crate) fn args<'a>(&'a self, args: &[&'a str]) -> Vec<&'a str> {
        let (verb, rest) = args.split_first().unwrap();
        let places = ["--database", &self.bank_url, "--log", &self.log_url];
        [&["branch", verb], &places[..], rest].concat()
    }

    /// Runs `branch finish` without asking for confirmation.
    pub(crate) fn finish(&self, args: &[&str]) -> Ran {
        self.pactum(&[&["finish", "--yes", "--reason", "no coordinator left"], args].concat())
    }

    /// The branches in the JSON of `branch list`.
    pub(crate) fn list(&self) -> Vec<serde_json::Value> {
        self.pactum(&["list", "-o", "json"]).exits(0).json()["branches"].as_array().unwrap().clone()
    }

    /// What `branch list` says about one branch: the log's answer, and what `finish` would do.
    pub(crate) fn says(&self, name: &PreparedName) -> (String, String) {
        let list = self.list();
        let row = list.iter().find(|row| row["name"] == name.to_string()).unwrap();
        let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
        (text(&row["log"]["says"]), text(&row["finish"]["does"]))
    }
}
