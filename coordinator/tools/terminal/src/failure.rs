//! Errors for people: one sentence, the causes, the stable code, and what to do next.

use std::error::Error;
use std::fmt;

use pactum_proto::error::ErrorCode;
use pactum_proto::port;
use serde::Serialize;

use crate::exit::Exit;

/// An error of a command.
#[derive(Debug)]
pub struct Failure {
    exit: Exit,
    /// Boxed to keep `Result`s small.
    told: Box<Told>,
}

/// The text of a failure.
#[derive(Debug, Default)]
struct Told {
    sentence: String,
    causes: Vec<String>,
    code: Option<StableCode>,
    next: Option<String>,
}

/// The public code of an error. It never changes, even if the text does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StableCode {
    /// `UPPER_SNAKE_CASE`.
    pub reason: String,
    /// `PACTUM-nnnn`.
    pub code: String,
}

/// The error that is printed to stderr with `-o json`.
#[derive(Serialize)]
struct FailureJson<'a> {
    error: &'a str,
    causes: &'a [String],
    #[serde(flatten)]
    code: Option<&'a StableCode>,
    next: Option<&'a str>,
    exit_code: u8,
}

impl Failure {
    /// A failure with its sentence, which begins in lower case and has no full stop.
    pub fn new(exit: Exit, sentence: impl Into<String>) -> Self {
        Self { exit, told: Box::new(Told { sentence: sentence.into(), ..Told::default() }) }
    }

    /// A failure with the general exit code 1.
    pub fn failed(sentence: impl Into<String>) -> Self {
        Self::new(Exit::Failed, sentence)
    }

    /// A wrong variable, file or value.
    pub fn usage(sentence: impl Into<String>) -> Self {
        Self::new(Exit::Usage, sentence).code(ErrorCode::ConfigInvalid)
    }

    /// Adds the error and its sources as causes. Leaves out repeated texts, since some libraries include the source's
    /// text in their own.
    #[must_use]
    pub fn because(mut self, error: &(dyn Error + 'static)) -> Self {
        let mut next = Some(error);
        while let Some(error) = next {
            let text = error.to_string();
            let told = self.told.causes.iter().any(|cause| cause.contains(&text))
                || self.told.sentence.contains(&text);
            if !text.is_empty() && !told {
                self.told.causes.push(text);
            }
            next = error.source();
        }
        self
    }

    /// Adds a cause as text.
    #[must_use]
    pub fn cause(mut self, text: impl Into<String>) -> Self {
        self.told.causes.push(text.into());
        self
    }

    /// Adds the stable code. If no [`next`](Self::next) is given, the code's own remedy is printed.
    #[must_use]
    pub fn code(mut self, code: ErrorCode) -> Self {
        self.told.code = Some(StableCode { reason: code.reason().to_owned(), code: code.code() });
        self
    }

    /// Adds the stable code from a server. This program may be older and not know it.
    #[must_use]
    pub fn stable_code(mut self, code: Option<StableCode>) -> Self {
        self.told.code = code.or(self.told.code);
        self
    }

    /// What to do if TLS is the cause.
    pub fn tls_remedy(&self) -> Option<&'static str> {
        self.told.causes.iter().find_map(|cause| of_tls(cause))
    }

    /// What to do next, if that is known.
    pub fn remedy(&self) -> Option<&str> {
        if let Some(remedy) = self.tls_remedy() {
            return Some(remedy);
        }
        let known = self.told.code.as_ref().and_then(|code| ErrorCode::from_reason(&code.reason));
        self.told.next.as_deref().or_else(|| known.map(ErrorCode::remedy))
    }

    /// Adds what to do next, unless it is set already.
    #[must_use]
    pub fn next(mut self, next: impl Into<String>) -> Self {
        self.told.next.get_or_insert_with(|| next.into());
        self
    }

    /// Puts `what`, such as one of several ids, in front of the sentence, unless the sentence contains it.
    #[must_use]
    pub fn of(mut self, what: &str) -> Self {
        if !self.told.sentence.contains(what) {
            self.told.sentence = format!("{what}: {}", self.told.sentence);
        }
        self
    }

    /// Whether the failure has this stable code.
    pub fn is(&self, code: ErrorCode) -> bool {
        self.told.code.as_ref().is_some_and(|told| told.reason == code.reason())
    }

    /// The sentence and the causes on one line.
    pub fn line(&self) -> String {
        let parts: Vec<&str> =
            std::iter::once(&self.told.sentence).chain(&self.told.causes).map(String::as_str).collect();
        parts.join(": ").split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// The sentence without the causes.
    pub fn sentence(&self) -> &str {
        &self.told.sentence
    }

    /// The exit code of the process.
    pub fn exit(&self) -> Exit {
        self.exit
    }

    /// The failure as one line of JSON.
    ///
    /// # Panics
    /// Never: strings and numbers always serialise.
    pub fn json(&self) -> String {
        let json = FailureJson {
            error: &self.told.sentence,
            causes: &self.told.causes,
            code: self.told.code.as_ref(),
            next: self.remedy(),
            exit_code: self.exit as u8,
        };
        serde_json::to_string(&json).expect("strings and numbers always serialise")
    }
}

/// Adds context to errors, like anyhow's trait of the same name.
pub trait Context<T> {
    /// Converts an error into a failure with this sentence.
    ///
    /// # Errors
    /// A failure with the general exit code 1, if `self` is an error.
    fn context(self, sentence: impl Into<String>) -> Result<T, Failure>;

    /// Converts an error into a failure with this sentence, for a server that could not be reached.
    ///
    /// # Errors
    /// A failure with [`Exit::CannotConnect`], if `self` is an error.
    fn cannot_connect(self, sentence: impl Into<String>) -> Result<T, Failure>;
}

impl<T, E: Error + 'static> Context<T> for Result<T, E> {
    fn context(self, sentence: impl Into<String>) -> Result<T, Failure> {
        self.map_err(|error| Failure::failed(sentence).because(&error))
    }

    fn cannot_connect(self, sentence: impl Into<String>) -> Result<T, Failure> {
        self.map_err(|error| Failure::new(Exit::CannotConnect, sentence).because(&error))
    }
}

/// What to do about a failed TLS connection. Recognises the cause by its text, which mostly comes from the TLS library.
/// This is more precise than the remedy of the error code, which is about networks in general.
fn of_tls(cause: &str) -> Option<&'static str> {
    const REMEDIES: [(&str, &str); 7] = [
        (port::SPEAKS_TLS, "use --server https://…, and --tls-ca with the CA certificate"),
        (port::SPEAKS_NO_TLS, "use --server http://…, or set tls.certificate and tls.key in the coordinator"),
        (
            "UnsupportedCertVersion",
            "the server's certificate has X.509 version 1, as with some commands of PostgreSQL's manual: create one \
             with version 3, as shown under \"Certificates\" in docs/operations/operations.md",
        ),
        (
            "CaUsedAsEndEntity",
            "the server uses a CA certificate (CA:TRUE), such as a self-signed one from PostgreSQL's manual: create \
             one for the server, as shown under \"Certificates\" in docs/operations/operations.md",
        ),
        (
            "UnknownIssuer",
            "the server's certificate was not signed by a trusted CA: for a coordinator check --tls-ca, and give a \
             database's URL the parameters sslmode=verify-full&sslrootcert=ca.pem",
        ),
        ("certificate expired", "the server's certificate has expired: renew it, and restart the server"),
        (
            "certificate not valid for name",
            "the server's certificate is for another host: use a name from the certificate (for PostgreSQL: \
             postgres://NAME/database?hostaddr=IP&sslmode=verify-full&sslrootcert=ca.pem), or create one with this name in subjectAltName",
        ),
    ];
    REMEDIES.into_iter().find(|(words, _)| cause.contains(words)).map(|(_, remedy)| remedy)
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.told.sentence)?;
        for cause in &self.told.causes {
            write!(f, "\n  because: {cause}")?;
        }
        if let Some(StableCode { reason, code }) = &self.told.code {
            write!(f, "\n  reason:  {reason} ({code}); more: pactum explain {code}")?;
        }
        if let Some(next) = self.remedy() {
            write!(f, "\n  next:    {next}")?;
        }
        Ok(())
    }
}

impl Error for Failure {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_says_the_sentence_why_the_code_and_what_next() {
        let io = std::io::Error::other("disk full");
        let failure = Failure::new(Exit::Failed, "the log could not be opened")
            .because(&io)
            .code(ErrorCode::LogUnavailable)
            .next("make room")
            .next("not this one");
        let text = failure.to_string();
        assert_eq!(
            text,
            "the log could not be opened\n  because: disk full\n  reason:  LOG_UNAVAILABLE \
             (PACTUM-0004); more: pactum explain PACTUM-0004\n  next:    make room"
        );
        let json: serde_json::Value = serde_json::from_str(&failure.json()).unwrap();
        assert_eq!(json["code"], "PACTUM-0004");
        assert_eq!(json["exit_code"], 1);
    }

    #[test]
    fn a_refused_certificate_is_told_with_what_is_wrong_with_it() {
        for (cause, remedy) in [
            ("invalid peer certificate: Other(OtherError(UnsupportedCertVersion))", "X.509 version 1"),
            ("invalid peer certificate: Other(OtherError(CaUsedAsEndEntity))", "CA:TRUE"),
            ("invalid peer certificate: UnknownIssuer", "sslrootcert"),
            ("invalid peer certificate: certificate expired: verification time 2 (UNIX)", "has expired"),
        ] {
            let failure = Failure::new(Exit::CannotConnect, "no connection").next("start one").cause(cause);
            assert!(failure.to_string().contains(remedy), "{failure}");
        }
    }
}
