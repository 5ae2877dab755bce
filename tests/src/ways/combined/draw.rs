//! Draws a program from a seed. Each feature is drawn without regard to the others.

use super::program::{Action, EACH, Level, Program, Step, Transport, Work, takes_turns};
use crate::dice::Dice;

/// How many of 100 steps are kept although they must fail or may be refused. Most programs should commit.
const MISTAKES: u64 = 4;

/// The code that a step is in.
#[derive(Clone, Default)]
struct Scope {
    is_called: bool,
    /// Another call runs at once. The rival gets no turn, since it would meet that call at any point.
    is_beside_call: bool,
    /// The databases whose branches it holds, and whether these are read-only.
    held: Vec<(usize, bool)>,
}

struct Drawing {
    dice: Dice,
    numbers: u64,
}

pub(super) fn program(seed: u64) -> Program {
    let mut dice = Dice::new(seed);
    let levels = [None, Some(Level::ReadCommitted), Some(Level::RepeatableRead), Some(Level::Serializable)];
    let mut drawing = Drawing { dice: dice.fork(0), numbers: 0 };
    let step = |_| if drawing.dice.chance(8) { drawing.together() } else { drawing.step(&Scope::default()) };
    Program {
        steps: (0..2 + dice.below(5)).map(step).collect(),
        levels: std::array::from_fn(|_| *dice.pick(&levels)),
        key: dice.chance(35).then(|| dice.place(EACH)),
        fails: dice.chance(MISTAKES),
        key_has_options: dice.chance(50),
    }
}

impl Drawing {
    fn step(&mut self, scope: &Scope) -> Step {
        let resource = self.resource(scope);
        let is_held = scope.held.iter().any(|(database, _)| *database == resource);
        if is_held && !self.dice.chance(MISTAKES) {
            return self.run(scope);
        }
        match self.dice.below(10) {
            0 | 1 => Step::AtCommit(self.work(resource, false)),
            2 | 3 => self.append(scope, resource),
            4 | 5 if !scope.is_called => {
                let called = Scope { is_called: true, ..Scope::default() };
                let steps = (0..=self.dice.below(3)).map(|_| self.step(&called)).collect();
                self.call(steps)
            }
            _ => self.begin(scope, resource),
        }
    }

    fn resource(&mut self, scope: &Scope) -> usize {
        usize::from(scope.is_called) * EACH + self.dice.place(EACH)
    }

    fn begin(&mut self, scope: &Scope, database: usize) -> Step {
        let read_only = self.dice.chance(30);
        let mut inner = scope.clone();
        inner.held.push((database, read_only));
        let count = 1 + self.dice.below(2);
        let step = |_| {
            if scope.is_beside_call || self.dice.chance(50) { self.run(&inner) } else { self.step(&inner) }
        };
        Step::Begin { database, read_only, steps: (0..count).map(step).collect() }
    }

    fn run(&mut self, scope: &Scope) -> Step {
        let (database, read_only) = *self.dice.pick(&scope.held);
        Step::Run { work: self.work(database, read_only), rival: self.rival(scope) }
    }

    fn work(&mut self, database: usize, read_only: bool) -> Work {
        let row = self.row();
        let action = if read_only && !self.dice.chance(MISTAKES) {
            Action::Read
        } else {
            *self.dice.pick(&[Action::Read, Action::Lock(row), Action::Write(row), Action::Write(row)])
        };
        Work { number: self.number(), database, action }
    }

    fn append(&mut self, scope: &Scope, list: usize) -> Step {
        // A resource that enlists each write does its work before Pactum hears of it.
        let rival = self.rival(scope).filter(|_| takes_turns(list));
        Step::Append { list, number: self.number(), rival }
    }

    fn call(&mut self, steps: Vec<Step>) -> Step {
        let transport = if self.dice.chance(75) { Transport::Layer } else { Transport::Headers };
        Step::Call { transport, steps }
    }

    fn together(&mut self) -> Step {
        let scope = Scope { is_called: true, is_beside_call: true, held: Vec::new() };
        let call = |_| {
            let resource = self.resource(&scope);
            let step = if self.dice.chance(30) {
                self.append(&scope, resource)
            } else {
                self.begin(&scope, resource)
            };
            self.call(vec![step])
        };
        Step::Together((0..2).map(call).collect())
    }

    /// Programs only read row 0, so a change of it causes no conflict.
    fn rival(&mut self, scope: &Scope) -> Option<u64> {
        (!scope.is_beside_call).then(|| if self.dice.chance(70) { 0 } else { self.row() })
    }

    fn row(&mut self) -> u64 {
        1 + self.dice.below(2)
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }
}
