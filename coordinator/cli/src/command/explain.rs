//! `pactum explain`: explains an error code. It needs no connection.

use clap::Args;
use pactum_proto::error::ErrorCode;
use tonic::Code;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::output::table::aligned;
use crate::pages;

/// Arguments of `pactum explain`.
#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// A code like PACTUM-0007 (or 7), or a reason like `NOT_OWNER`; without it, all codes are listed
    code: Option<String>,
}

impl Explain {
    /// Prints the explanation.
    pub(crate) fn run(&self, output: &Output) -> Result<Exit, Failure> {
        let Some(asked) = &self.code else { return list(output) };
        let code: ErrorCode = asked.parse().map_err(|error| {
            Failure::new(Exit::NotFound, "unknown error code")
                .because(&error)
                .next("pactum explain lists all codes. For a problem such as database_down, run pactum problem show KIND:PART")
        })?;
        if output.for_people() {
            output.text(pages::page(code).trim_end())?;
        } else {
            output.document(&json(code))?;
        }
        Ok(Exit::Ok)
    }
}

fn list(output: &Output) -> Result<Exit, Failure> {
    if output.for_people() {
        let row =
            |code: &ErrorCode| vec![code.code(), code.reason().to_owned(), pages::sentence(*code).to_owned()];
        output.text(aligned(ErrorCode::ALL.iter().map(row)))?;
        output.hint("Next: pactum explain CODE, for example pactum explain 7");
    } else {
        let all: Vec<_> = ErrorCode::ALL.iter().copied().map(json).collect();
        output.document(&serde_json::json!({ "errors": all }))?;
    }
    Ok(Exit::Ok)
}

fn json(code: ErrorCode) -> serde_json::Value {
    serde_json::json!({
        "code": code.code(),
        "reason": code.reason(),
        "meaning": code.meaning(),
        "remedy": code.remedy(),
        "page": pages::page(code),
        // By the protocol's rule, these two codes mean that nothing happened.
        "retryable": matches!(code.grpc(), Code::Unavailable | Code::ResourceExhausted),
    })
}
