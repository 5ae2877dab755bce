//! The place where the rules are played: the coordinators, the participant's program and its database.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::Duration;

use pactum_core::id::Gid;
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as ToParticipant;
use pactum_proto::v1::inquiry_answer::Answer;
use pactum_terminal::{Exit, Failure};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, Site, Stream};
use crate::database::{Database, Prepared};
use crate::group::Group;
use crate::journal::{Entry, Event, Journal};
use crate::options::Conformance;
use crate::problem::{Checked, Problem, broken};
use crate::transaction::Transaction;
use crate::work;

/// What the rules need.
#[derive(Debug)]
pub(crate) struct Stage {
    pub(crate) cluster: Cluster,
    pub(crate) database: Option<Database>,
    /// The longest wait for something that the participant must do.
    pub(crate) patience: Duration,
    pub(crate) work: String,
    pub(crate) failing_work: Option<String>,
    pub(crate) ending_work: Option<String>,
    pub(crate) abandoned_work: Option<String>,
    program: Vec<OsString>,
    running: tokio::sync::Mutex<Option<Running>>,
    /// The transactions of the current rule, with their branches that have not ended.
    open: Mutex<Vec<(v1::TransactionId, Option<v1::Branch>)>>,
    /// The resource that the work uses.
    resource: OnceCell<String>,
    habits: OnceCell<Habits>,
}

/// The participant's program.
#[derive(Debug)]
struct Running {
    group: Group,
    /// Whether its service has worked. It may need longer than its participant.
    works: bool,
}

/// What the first prepared branch shows about the others.
#[derive(Clone, Debug)]
pub(crate) struct Habits {
    /// The tables that the work writes to.
    pub(crate) tables: Vec<String>,
    /// The role that owns the prepared branches.
    pub(crate) owner: String,
}

/// Pause between two looks at something that sends no message.
pub(crate) const POLL: Duration = Duration::from_millis(20);

impl Stage {
    pub(crate) fn new(cluster: Cluster, database: Option<Database>, options: Conformance) -> Self {
        let Conformance { work, failing_work, ending_work, abandoned_work, program, patience, .. } = options;
        Self {
            cluster,
            database,
            patience,
            // Required, unless the rules are only listed.
            work: work.unwrap_or_default(),
            failing_work,
            ending_work,
            abandoned_work,
            program,
            running: tokio::sync::Mutex::default(),
            open: Mutex::default(),
            resource: OnceCell::new(),
            habits: OnceCell::new(),
        }
    }

    pub(crate) fn journal(&self) -> &Journal {
        self.cluster.journal()
    }

    /// The database, for rules that are only played if there is one.
    pub(crate) fn database(&self) -> Checked<&Database> {
        self.database.as_ref().ok_or_else(|| Problem::NotChecked("it needs --database".into()))
    }

    // ---- the program ---------------------------------------------------------------------------

    /// Starts the program, unless it runs and is attached, and waits until its service works.
    pub(crate) async fn ready(&self) -> Result<(), Failure> {
        self.start().await?;
        let mut running = self.running.lock().await;
        if let Some(Running { group, works }) = running.as_mut()
            && !*works
        {
            self.works(group).await?;
            *works = true;
        }
        Ok(())
    }

    /// Starts the program, unless it runs and is attached.
    async fn start(&self) -> Result<(), Failure> {
        let is_attached = matches!(timeout(self.patience, self.stream(Site::First)).await, Ok(Some(_)));
        if is_attached && self.runs().await {
            return Ok(());
        }
        let mut running = self.running.lock().await;
        if let Some(Running { group, .. }) = running.take() {
            group.kill().await;
        }
        let address = format!("http://{}", self.cluster.shared().address(Site::First));
        self.journal().did(None, "the program starts");
        let start = self.journal().len();
        let group = Group::start(&self.program, ("PACTUM_COORDINATOR", &address)).map_err(|error| {
            let program = self.program.first().map(|name| name.to_string_lossy().into_owned());
            Failure::usage(format!("{} cannot be started", program.unwrap_or_default())).because(&error)
        })?;
        let Running { group, .. } = running.insert(Running { group, works: false });
        self.attached(group, start, &address).await
    }

    async fn attached(&self, group: &mut Group, start: usize, address: &str) -> Result<(), Failure> {
        let until = Instant::now() + self.patience * 2;
        let pick = |entry: &Entry| matches!(entry.event, Event::Attached(_)).then_some(());
        while self.journal().find(start, POLL, pick).await.is_none() {
            if let Some(status) = group.ended() {
                sleep(POLL).await;
                return Err(Failure::new(
                    Exit::Failed,
                    format!("the program ended before it attached: {status}"),
                )
                .cause(group.output().end()));
            }
            if Instant::now() > until {
                return Err(Failure::new(Exit::Failed, "the program runs, but does not attach to the coordinator")
                    .cause(group.output().end())
                    .next(format!(
                        "let it attach to the address in PACTUM_COORDINATOR, here {address}, or fix the port with \
                         --listen"
                    )));
            }
        }
        Ok(())
    }

    /// Waits until the service does work. It may need longer than its participant.
    async fn works(&self, group: &mut Group) -> Result<(), Failure> {
        let until = Instant::now() + self.patience * 2;
        loop {
            let transaction = Transaction::begin(self);
            let done = work::run(&self.work, &transaction.context(), self.patience).await;
            let enlisted = transaction.enlisted().await;
            self.clean().await;
            if let Ok(done) = &done
                && let Ok(named) = &done.enlisted
                && named.branches.len() > 1
            {
                return Err(Failure::usage("the command of --work does work in several branches")
                    .cause(done.output.clone())
                    .next("use one that needs one database only, and no other service"));
            }
            if let Some(branch) = enlisted {
                // Fails if it is known already.
                self.resource.set(branch.resource).ok();
                return Ok(());
            }
            let starting = match &done {
                Ok(done) => done.refused && done.status.is_none_or(|status| matches!(status, 502..=504)),
                Err(_) => false,
            };
            if starting && Instant::now() < until && group.ended().is_none() {
                sleep(POLL * 5).await;
                continue;
            }
            let output = done.map_or_else(|error| error, |done| done.output);
            return Err(Failure::new(Exit::Failed, "the command of --work enlisted no branch")
                .cause(output)
                .cause(format!("of the program, {}", group.output().end()))
                .next(
                    "it must call the service with the header pactum-context: $PACTUM_CONTEXT, and the service must \
                     do work in its database",
                ));
        }
    }

    async fn runs(&self) -> bool {
        self.running.lock().await.as_mut().is_some_and(|running| running.group.ended().is_none())
    }

    /// Whether the program has ended by itself, and what it printed.
    pub(crate) async fn has_ended(&self) -> Option<String> {
        let mut running = self.running.lock().await;
        let group = &mut running.as_mut()?.group;
        let status = group.ended()?;
        Some(format!("it has ended: {status}; {}", group.output().end()))
    }

    /// Kills the program with all its processes.
    pub(crate) async fn kill(&self) {
        if let Some(Running { group, .. }) = self.running.lock().await.take() {
            self.journal().did(None, "the program is killed");
            group.kill().await;
            // Its streams end a moment later, and would be taken for those of the next process.
            self.cluster.shared().forget_streams();
        }
    }

    /// Kills the program and starts it again. Its service does no work yet, which could wait for a prepared branch.
    pub(crate) async fn restart(&self) -> Checked {
        self.kill().await;
        self.start().await.map_err(|failure| Problem::Broken {
            rule: Some("attach-again"),
            expected: "the program attaches and works again after it was killed".into(),
            seen: failure.line(),
        })
    }

    // ---- the coordinators ----------------------------------------------------------------------

    /// Waits until the participant is attached to a coordinator.
    async fn stream(&self, site: Site) -> Option<Stream> {
        loop {
            let stream = self.cluster.shared().stream(site);
            if stream.is_some() || !self.runs().await {
                return stream;
            }
            sleep(POLL).await;
        }
    }

    /// Stops coordinators for a while.
    pub(crate) async fn lose(&self, sites: &[Site], away: Duration) {
        for site in sites {
            self.cluster.stop(*site);
        }
        sleep(away).await;
        for site in sites {
            self.cluster.start_again(*site);
        }
    }

    /// The stream to a coordinator.
    pub(crate) async fn attached_to(&self, site: Site) -> Checked<Stream> {
        if let Ok(Some(stream)) = timeout(self.patience, self.stream(site)).await {
            return Ok(stream);
        }
        let rule = if site == Site::First { "attach-again" } else { "follow-coordinators" };
        broken(format!("a stream to {site}"), "there is none").map_err(|problem: Problem| problem.of(rule))
    }

    /// The resource that the work uses, as the participant has registered it.
    pub(crate) async fn resource(&self, site: Site) -> Checked<v1::Registration> {
        let stream = self.attached_to(site).await?;
        let name = self.resource.get();
        let found = stream.hello.resources.into_iter().find(|known| Some(&known.resource) == name);
        found.ok_or_else(|| {
            Problem::NotChecked("the participant no longer has the resource of the work".into())
        })
    }

    // ---- the state between two rules -----------------------------------------------------------

    pub(crate) fn opened(&self, id: &v1::TransactionId, branch: Option<&v1::Branch>) {
        let mut open = self.open.lock();
        open.push((id.clone(), branch.cloned()));
    }

    /// The branch of this transaction has ended.
    pub(crate) fn closed(&self, gid: Gid) {
        let mut open = self.open.lock();
        for (_, branch) in open.iter_mut().filter(|(id, _)| id.gid[..] == gid.as_uuid().as_bytes()[..]) {
            *branch = None;
        }
    }

    /// The transactions that were begun since the last [`Self::clean`].
    pub(crate) fn gids(&self) -> BTreeSet<Gid> {
        let open = self.open.lock();
        open.iter().filter_map(|(id, _)| Gid::from_slice(&id.gid).ok()).collect()
    }

    /// Ends what a rule has left: first by the participant, and then in the database.
    pub(crate) async fn clean(&self) {
        let open = std::mem::take(&mut *self.open.lock());
        let from = self.journal().len();
        let mut asked = Vec::new();
        for (id, branch) in open {
            let Ok(gid) = Gid::from_slice(&id.gid) else { continue };
            self.cluster.shared().answer(gid, Answer::Abort(true));
            if let (Some(branch), Some(stream)) = (branch, self.cluster.shared().stream(Site::First)) {
                let abort = v1::Abort { id: Some(id), branch: Some(branch) };
                stream.send(self.journal(), Some(gid), vec![ToParticipant::Abort(abort)]).await;
                asked.push(gid);
            }
        }
        let finished = |entry: &Entry| {
            let Event::Heard { message, .. } = &entry.event else { return None };
            let is_end = matches!(message, v1::participant_message::Message::Finished(_));
            entry.gid.filter(|_| is_end)
        };
        let all = async {
            let mut next = from;
            while !asked.is_empty() {
                let Some((after, gid)) = self.journal().find(next, self.patience, finished).await else {
                    return;
                };
                next = after;
                asked.retain(|asked| *asked != gid);
            }
        };
        drop(timeout(Duration::from_secs(2), all).await);
        self.roll_back().await;
    }

    /// Rolls back what this run has left prepared.
    async fn roll_back(&self) {
        let Some(database) = &self.database else { return };
        for left in self.left().await {
            if let Err(error) = database.end(&left.name, false).await {
                self.journal().did(None, format!("{} stays prepared: {error}", left.name));
            }
        }
    }

    /// The prepared transactions of this run.
    pub(crate) async fn left(&self) -> Vec<Prepared> {
        let Some(database) = &self.database else { return Vec::new() };
        let mut prepared = database.prepared().await.unwrap_or_default();
        prepared.retain(|prepared| prepared.name.contains(self.cluster.name()));
        prepared
    }

    /// What prepared branches have in common. Prepares one to find out, the first time.
    pub(crate) async fn habits(&self) -> Checked<&Habits> {
        self.habits
            .get_or_try_init(async || {
                let database = self.database()?;
                let transaction = Transaction::begin(self);
                let branch = transaction.work().await?;
                let evidence = transaction.yes(&branch).await?;
                let prepared = transaction.prepared(&evidence).await?;
                let tables = database.written(prepared.xid).await?;
                transaction.aborted(&branch).await?;
                if tables.is_empty() {
                    return Err(Problem::NotChecked("the command of --work writes to no table".into()));
                }
                Ok(Habits { tables, owner: prepared.owner })
            })
            .await
    }
}
