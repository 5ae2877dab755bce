//! The command line, and the function for each subcommand. The options of a subcommand are in its own module, and those
//! of every subcommand in [`global`](crate::global).

#[cfg(test)]
pub(crate) mod reference;

use std::future::Future;

use clap::{CommandFactory as _, Parser, Subcommand};
use pactum_proto::error::ErrorCode;

use crate::act;
use crate::command;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::logging;
use crate::output::Output;

/// Atomic transactions across databases: run a coordinator, show and resolve its transactions.
#[derive(Debug, Parser)]
#[command(name = "pactum", version, propagate_version = true, after_help = Exit::HELP, max_term_width = 110)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a coordinator for development: embedded log, loopback only, nothing to set up
    Dev(command::dev::Dev),
    /// Run a coordinator
    Serve(command::serve::Serve),
    /// Let clients of PostgreSQL and MySQL take part in transactions, without an SDK
    Gateway(command::gateway::GatewayCommand),
    /// Send the messages that transactions have published to NATS, Kafka or a webhook
    #[cfg(feature = "relay")]
    Relay(command::relay::RelayCommand),
    /// See Pactum at work: complete systems that start, run and stop by themselves
    #[cfg(feature = "demo")]
    #[command(subcommand)]
    Demo(pactum_demo::Demo),
    /// Measure Pactum on this machine, beside hand-written two-phase commit
    #[cfg(feature = "bench")]
    #[command(subcommand)]
    Bench(pactum_bench::Bench),
    /// Check whether a participant keeps the rules of the protocol, also when something fails
    ///
    /// Starts the participant's program, attaches it to a coordinator of its own, and repeats, delays and loses
    /// messages. It kills the program several times. Use a database for tests, because the work is really done there.
    #[cfg(feature = "conformance")]
    Conformance(pactum_conformance::Conformance),
    /// Show the problems of the cluster, what is in doubt, the log, and the nodes
    Status(command::status::Status),
    /// Print the link that opens the web console
    Console(command::console::Console),
    /// Show the problems of the cluster, and act on all transactions of one at once
    #[command(subcommand)]
    Problem(command::problem::Problem),
    /// Show and resolve transactions
    #[command(subcommand)]
    Tx(command::tx::Tx),
    /// List stuck prepared branches, and release them from quarantine
    #[command(subcommand)]
    Quarantine(command::quarantine::Quarantine),
    /// List branches that ended without the decision
    #[command(subcommand)]
    Heuristic(command::heuristic::Heuristic),
    /// Show participants, and drain or resume them
    #[command(subcommand)]
    Participant(command::participant::ParticipantCommand),
    /// Show, export and verify the record of operators' actions
    #[command(subcommand)]
    Audit(command::audit::Audit),
    /// Create, list, renew and revoke tokens
    #[command(subcommand)]
    Token(command::token::Token),
    /// Create certificates for trying out TLS
    #[command(subcommand)]
    Ca(command::ca::Ca),
    /// Set up and manage a decision log
    #[command(subcommand)]
    Log(command::log::Log),
    /// Back up several databases at one moment, and restore them
    #[command(subcommand)]
    Backup(command::backup::Backup),
    /// List and end prepared branches directly in a database, without a coordinator
    #[command(subcommand)]
    Branch(command::branch::Branch),
    /// Show the messages that wait in a database, and retry or drop them
    #[cfg(feature = "relay")]
    #[command(subcommand)]
    Outbox(command::outbox::OutboxCommand),
    /// Check a coordinator for monitoring: exits with 0 ok, 1 warning, 2 critical, 3 unknown
    Check(command::check::Check),
    /// Show the problems, and check the configuration of the coordinator, the log, participants and certificates
    Doctor(command::doctor::Doctor),
    /// Collect information for a support request
    #[command(subcommand)]
    Debug(command::debug::Debug),
    /// Show and check a coordinator's settings
    #[command(subcommand)]
    Config(command::config::ConfigCommand),
    /// Explain an error code and what to do about it
    Explain(command::explain::Explain),
    /// Print completions for a shell
    Completion(command::completion::Completion),
    /// Write the manual pages and completions that packages contain
    #[command(hide = true)]
    PackageFiles(command::package_files::PackageFiles),
    /// A coordinator as a child process of the demo; reads commands from stdin
    #[cfg(feature = "demo")]
    #[command(hide = true)]
    DemoCoordinator,
    /// A bank as a child process of the demo; reads commands from stdin
    #[cfg(feature = "demo")]
    #[command(hide = true)]
    DemoBank,
    /// A child process of a benchmark; reads commands from stdin
    #[cfg(feature = "bench")]
    #[command(hide = true)]
    BenchChild,
}

impl Command {
    /// Whether it runs until it is stopped.
    pub(crate) fn serves(&self) -> bool {
        #[cfg(feature = "relay")]
        if matches!(self, Self::Relay(_)) {
            return true;
        }
        matches!(self, Self::Serve(_) | Self::Dev(_) | Self::Gateway(_))
    }

    /// What it logs unless the user chooses a filter.
    pub(crate) fn log_filter(&self) -> &'static str {
        #[cfg(feature = "demo")]
        if matches!(self, Self::Demo(_)) {
            return logging::DEMO;
        }
        if self.serves() { logging::SERVING } else { logging::USUAL }
    }
}

impl Cli {
    /// Runs the subcommand.
    pub(crate) async fn run(self, output: &Output) -> Result<Exit, Failure> {
        let global = &self.global;
        match self.command {
            Command::Dev(dev) => dev.run(global, output).await,
            Command::Serve(serve) => serve.run(global, output).await,
            Command::Gateway(gateway) => Box::pin(gateway.run(global, output)).await,
            #[cfg(feature = "relay")]
            Command::Relay(relay) => Box::pin(relay.run(global, output)).await,
            #[cfg(feature = "relay")]
            Command::Outbox(outbox) => interruptible(output, Box::pin(outbox.run(global, output))).await,
            #[cfg(feature = "demo")]
            Command::Demo(demo) => pactum_demo::run(demo, &command::demo::Host, output).await,
            #[cfg(feature = "bench")]
            Command::Bench(bench) => interruptible(output, pactum_bench::run(bench, output)).await,
            // Ends what it has started, also if it is interrupted.
            #[cfg(feature = "conformance")]
            Command::Conformance(options) => pactum_conformance::run(options, output).await,
            Command::Tx(tx) => interruptible(output, Box::pin(tx.run(global, output))).await,
            Command::Quarantine(quarantine) => {
                interruptible(output, Box::pin(quarantine.run(global, output))).await
            }
            Command::Heuristic(heuristic) => interruptible(output, heuristic.run(global, output)).await,
            Command::Participant(participant) => {
                interruptible(output, Box::pin(participant.run(global, output))).await
            }
            Command::Audit(audit) => interruptible(output, audit.run(global, output)).await,
            Command::Token(token) => token.run(output),
            Command::Ca(ca) => ca.run(output),
            Command::Status(status) => interruptible(output, status.run(global, output)).await,
            Command::Problem(problem) => interruptible(output, Box::pin(problem.run(global, output))).await,
            Command::Backup(backup) => backup.run(output).await,
            Command::Log(log) => interruptible(output, log.run(output)).await,
            Command::Branch(branch) => interruptible(output, branch.run(global, output)).await,
            Command::Check(check) => interruptible(output, check.run(global, output)).await,
            Command::Doctor(doctor) => interruptible(output, doctor.run(global, output)).await,
            Command::Debug(debug) => interruptible(output, debug.run(global, output)).await,
            Command::Config(config) => interruptible(output, config.run(global, output)).await,
            Command::Console(console) => console.run(global, output).await,
            Command::Explain(explain) => explain.run(output),
            Command::Completion(completion) => completion.run(&mut Self::command(), output),
            Command::PackageFiles(files) => files.run(Self::command()),
            #[cfg(feature = "demo")]
            Command::DemoCoordinator => pactum_demo::run_coordinator(&command::demo::Host).await,
            #[cfg(feature = "demo")]
            Command::DemoBank => pactum_demo::run_bank().await,
            #[cfg(feature = "bench")]
            Command::BenchChild => pactum_bench::child().await,
        }
    }
}

/// Runs a command until it ends or is interrupted. For commands that need no cleanup.
async fn interruptible(
    output: &Output,
    command: impl Future<Output = Result<Exit, Failure>>,
) -> Result<Exit, Failure> {
    tokio::select! {
        // The handler must be installed before the command does anything.
        biased;
        _ = tokio::signal::ctrl_c() => {
            if act::is_under_way() {
                return Err(Failure::new(Exit::Unknown, "interrupted: the change may or may not have happened")
                    .code(ErrorCode::OutcomeUnknown)
                    .next("`pactum audit list` shows whether it was started, and how it ended"));
            }
            output.hint("interrupted; changes that were already confirmed remain");
            Ok(Exit::Interrupted)
        }
        result = command => result,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_arguments_are_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_global_option_has_a_variable_that_begins_with_pactum() {
        let command = Cli::command();
        let globals: Vec<_> = command.get_arguments().filter(|arg| arg.is_global_set()).collect();
        assert!(globals.len() >= 10);
        for arg in globals {
            let variable = arg.get_env().unwrap_or_else(|| panic!("{} has none", arg.get_id()));
            assert!(variable.to_str().unwrap().starts_with("PACTUM_"));
        }
    }
}
