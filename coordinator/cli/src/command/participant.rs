//! `pactum participant`: lists participants, and controls whether they take new branches.

mod turn;

use clap::{Args, Subcommand};
use pactum_proto::v1;

use crate::admin::{Admin, Effect, Look};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::{Format, Global};
use crate::output::view::ParticipantView;
use crate::output::{Output, participant};

/// Subcommands of `pactum participant`.
#[derive(Debug, Subcommand)]
pub(crate) enum ParticipantCommand {
    /// List the resources of all attached processes, with the host and the problems of each database
    #[command(visible_alias = "ls")]
    List,
    /// Show what the attached processes reported about one resource
    Show(Show),
    /// Stop participants from taking new branches; open branches are finished
    ///
    /// Use this before you stop a process or work on a database. `participant list` shows when no branch is open any
    /// more. A process that restarts takes new branches again.
    Drain(turn::DrainOptions),
    /// Let participants take new branches again
    Resume(turn::DrainOptions),
}

#[derive(Debug, Args)]
pub(crate) struct Show {
    /// The resource, or the beginning or end of an instance's id (at least 4 digits)
    name: String,
}

impl ParticipantCommand {
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        match self {
            Self::List => list(&Admin::connect(global).await?, output).await,
            Self::Show(show) => show.run(&Admin::connect(global).await?, output).await,
            Self::Drain(turn) => turn.run(global, output, turn::Way::Drain).await,
            Self::Resume(turn) => turn.run(global, output, turn::Way::Resume).await,
        }
    }
}

/// All attached participants.
async fn attached(admin: &Admin) -> Result<Vec<ParticipantView>, Failure> {
    let mut client = admin.client.clone();
    let request = v1::ListParticipantsRequest {};
    let response = admin.call(Effect::None, client.list_participants(request)).await?;
    Ok(response.participants.into_iter().map(Into::into).collect())
}

/// Gives each participant the problems of its resource. Returns the state of all resources, if the coordinator tells it.
async fn add_problems(
    admin: &Admin,
    output: &Output,
    participants: &mut [ParticipantView],
) -> Vec<v1::ResourceState> {
    let resources = match admin.overview(Look::Recent).await {
        Ok(overview) => overview.resources,
        Err(failure) => {
            output.hint(format_args!("cannot find out the problems: {}", failure.sentence()));
            return Vec::new();
        }
    };

    for participant in participants {
        let state = resources.iter().find(|state| state.resource == participant.resource);
        participant.problems = Some(state.map_or_default(|state| state.problems.clone()));
    }
    resources
}

async fn list(admin: &Admin, output: &Output) -> Result<Exit, Failure> {
    let mut participants = attached(admin).await?;
    let resources = add_problems(admin, output, &mut participants).await;
    print(output, &participants, |times| participant::list(&participants, times))?;

    // A participant cannot attach while its database is down, so the table may lack the resources in the worst state.
    for state in resources.iter().filter(|state| !state.problems.is_empty()) {
        if participants.iter().all(|one| one.resource != state.resource) {
            output.hint(format_args!(
                "{} has no participant here: {}",
                state.resource,
                state.problems.join(", ")
            ));
        }
    }
    output.hint(match participants.len() {
        0 if cfg!(not(feature = "demo")) => "no participant is attached".to_owned(),
        0 => "no participant is attached. Next: pactum demo transfer runs an example with two".to_owned(),
        count => format!("{count} attached. Next: pactum participant show NAME, pactum tx list"),
    });
    Ok(Exit::Ok)
}

impl Show {
    async fn run(self, admin: &Admin, output: &Output) -> Result<Exit, Failure> {
        let mut found = attached(admin).await?;
        let names: Vec<String> = found.iter().map(|known| known.resource.clone()).collect();
        found.retain(|known| known.resource == self.name || is_part(&self.name, &known.instance));
        if found.is_empty() {
            return Err(not_attached(&self.name, &names));
        }
        add_problems(admin, output, &mut found).await;
        print(output, &found, |times| {
            let pages = found.iter().map(|known| participant::page(known, times));
            pages.collect::<Vec<_>>().join("\n\n")
        })?;
        let resource = &found[0].resource;
        output.hint(format_args!(
            "Next: pactum tx list --filter resource={resource} | pactum quarantine list --resource {resource}"
        ));
        Ok(Exit::Ok)
    }
}

/// Prints participants in the chosen format. The JSON has the same shape for `list` and `show`.
fn print(
    output: &Output,
    participants: &[ParticipantView],
    text: impl Fn(crate::output::times::Times) -> String,
) -> Result<(), Failure> {
    match output.format {
        Format::Table if participants.is_empty() => Ok(()),
        Format::Table => output.text(text(output.times())),
        Format::Json => output.document(&serde_json::json!({ "participants": participants })),
        Format::Jsonl => participants.iter().try_for_each(|participant| output.line(participant)),
    }
}

/// Whether `part` is the beginning or the end of an id, with or without hyphens.
fn is_part(part: &str, id: &str) -> bool {
    const DIGITS_MIN: usize = 4;
    let (part, id) = (part.replace('-', "").to_ascii_lowercase(), id.replace('-', ""));
    part.len() >= DIGITS_MIN && (id.starts_with(&part) || id.ends_with(&part))
}

/// The error for an unknown name. It lists the attached participants.
fn not_attached(name: &str, known: &[String]) -> Failure {
    let mut known = known.to_vec();
    known.dedup();
    let failure = Failure::new(Exit::NotFound, format!("no attached participant is called {name:?}"));
    let failure = match known.as_slice() {
        [] => failure.cause("no participant is attached to this coordinator"),
        some => failure.cause(format!("attached: {}", some.join(", "))),
    };
    failure.next(
        "check the name; if its process is down, start it, or check its database: \
         pactum branch list --database URL --log URL",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_an_id_is_its_beginning_or_end_and_not_too_short() {
        let id = "0199c3d0-0000-7000-8000-0000004a7f2a";
        for part in ["0199", "4A7F2A", "0199c3d0-0000", id] {
            assert!(is_part(part, id), "{part}");
        }
        for part in ["019", "c3d0", "", "7000-8000"] {
            assert!(!is_part(part, id), "{part}");
        }
    }

    #[test]
    fn whoever_is_not_found_is_told_who_there_is() {
        let text = not_attached("bank-c", &["bank-a".into(), "bank-a".into(), "bank-b".into()]).to_string();
        assert!(text.contains("attached: bank-a, bank-b"), "{text}");
    }
}
