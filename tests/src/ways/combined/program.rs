//! A transaction of two services. Each has two databases and two resources of its own.

use std::fmt::{self, Display};

/// How many databases there are, and how many own resources. The first half belongs to the caller.
pub(super) const DATABASES: usize = 4;

/// How many of them each service has.
pub(super) const EACH: usize = DATABASES / 2;

#[derive(Clone, Debug)]
pub(super) struct Program {
    pub(super) steps: Vec<Step>,
    /// The isolation level of each database. Read it with [`Self::level`].
    pub(super) levels: [Option<Level>; DATABASES],
    /// The database of its idempotency key.
    pub(super) key: Option<usize>,
    /// The key names the level of its database, which released programs had to do.
    pub(super) key_has_options: bool,
    /// It returns an error after its work.
    pub(super) fails: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Holds a branch during these steps.
    Begin {
        database: usize,
        read_only: bool,
        steps: Vec<Step>,
    },
    /// A statement on a branch that is held. Then the rival has a turn, if it has a row to change.
    Run {
        work: Work,
        rival: Option<u64>,
    },
    AtCommit(Work),
    /// Adds a number to a resource of the service's own.
    Append {
        list: usize,
        number: u64,
        rival: Option<u64>,
    },
    /// The second service does these steps.
    Call {
        transport: Transport,
        steps: Vec<Step>,
    },
    /// Calls that run at once. Each uses one resource once, so they have the effect of some serial order.
    Together(Vec<Step>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Layer,
    /// The program passes the headers itself.
    Headers,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    /// No other step of the program has it.
    pub(super) number: u64,
    pub(super) database: usize,
    pub(super) action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Reads all rows.
    Read,
    Lock(u64),
    /// Gives this row a value that depends on all rows.
    Write(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    Database(usize),
    List(usize),
}

/// Whether this own resource uses `Enlister::begin`. The others enlist a branch for each write.
pub(super) fn takes_turns(list: usize) -> bool {
    list % EACH == 1
}

impl Program {
    /// The first step that uses the database.
    pub(super) fn first_use(&self, database: usize) -> Option<&Step> {
        self.steps
            .iter()
            .flat_map(Step::with_inner)
            .find(|step| step.place() == Some(Place::Database(database)))
    }

    /// The level that each `begin` of this database asks for. `at_commit` has no options, so it begins with the default.
    pub(super) fn level(&self, database: usize) -> Option<Level> {
        self.levels[database].filter(|_| matches!(self.first_use(database), Some(Step::Begin { .. })))
    }

    /// Whether it uses a database inside a `Begin` of the same database, other than through that branch.
    pub(super) fn may_wait_for_itself(&self) -> bool {
        self.steps.iter().flat_map(Step::with_inner).any(|outer| {
            let Step::Begin { steps, .. } = outer else { return false };
            let mut inner = steps.iter().flat_map(Step::with_inner);
            inner.any(|step| {
                matches!(step, Step::Begin { .. } | Step::AtCommit(_)) && step.place() == outer.place()
            })
        })
    }

    /// The program with each order of the calls that run at once.
    pub(super) fn serial_orders(&self) -> Vec<Self> {
        let mut orders = vec![self.clone()];
        for (place, step) in self.steps.iter().enumerate() {
            let Step::Together(calls) = step else { continue };
            for mut order in orders.clone() {
                order.steps[place] = Step::Together(calls.iter().rev().cloned().collect());
                orders.push(order);
            }
        }
        orders
    }
}

impl Step {
    pub(super) fn place(&self) -> Option<Place> {
        match self {
            Self::Begin { database, .. } => Some(Place::Database(*database)),
            Self::Run { work, .. } | Self::AtCommit(work) => Some(Place::Database(work.database)),
            Self::Append { list, .. } => Some(Place::List(*list)),
            Self::Call { .. } | Self::Together(_) => None,
        }
    }

    /// This step and all inside of it, in their order.
    fn with_inner(&self) -> Vec<&Self> {
        let mut all = vec![self];
        if let Self::Begin { steps, .. } | Self::Call { steps, .. } | Self::Together(steps) = self {
            all.extend(steps.iter().flat_map(Self::with_inner));
        }
        all
    }
}

impl Work {
    /// A called service must run the statement at once. The caller may let it wait for later work, so the rival waits too.
    pub(super) fn rival_after_at_commit(self) -> Option<u64> {
        (self.database >= EACH).then_some(0)
    }

    /// A query of one number. Its functions are in `rival.rs`.
    pub(super) fn sql(self) -> String {
        match self.action {
            Action::Read => String::from("SELECT read_cells()"),
            Action::Lock(row) => format!("SELECT lock_cell({row})"),
            Action::Write(row) => format!("SELECT write_cell({row}, {})", self.number),
        }
    }
}

impl Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for database in 0..DATABASES {
            if let Some(level) = self.level(database) {
                write!(f, "db{database} is {level:?}; ")?;
            }
        }
        match self.key {
            Some(database) if self.key_has_options => write!(f, "idempotent(db{database}, begin_with)")?,
            Some(database) => write!(f, "idempotent(db{database})")?,
            None => f.write_str("atomic")?,
        }
        write!(f, " {}{}", block(&self.steps), if self.fails { " fails" } else { "" })
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let turn = |rival: Option<u64>| rival.map_or_default(|row| format!("; rival({row})"));
        match self {
            Self::Begin { database, read_only, steps } => {
                write!(f, "db{database}.{} {}", if *read_only { "read_only" } else { "begin" }, block(steps))
            }
            Self::Run { work, rival } => write!(f, "db{}.{:?}{}", work.database, work.action, turn(*rival)),
            Self::AtCommit(work) => write!(f, "db{}.at_commit({:?})", work.database, work.action),
            Self::Append { list, number, rival } => {
                let style = if takes_turns(*list) { "begin" } else { "enlist" };
                write!(f, "list{list}.{style}({number}){}", turn(*rival))
            }
            Self::Call { transport, steps } => write!(f, "call({transport:?}) {}", block(steps)),
            Self::Together(calls) => write!(f, "together {}", block(calls)),
        }
    }
}

fn block(steps: &[Step]) -> String {
    let steps: Vec<String> = steps.iter().map(Step::to_string).collect();
    format!("{{ {} }}", steps.join("; "))
}
