//! The user's commands that do work in a transaction, and what their output says about the response.

use std::time::Duration;

use pactum_proto::headers::{self, ENLISTED_HEADER, EnlistedHeader};
use tokio::time::timeout;

use crate::group::Group;

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Done {
    /// Whether the service refused the call, or the command failed.
    pub(crate) refused: bool,
    /// The status of HTTP, if the output has one.
    pub(crate) status: Option<u16>,
    /// The branches that the response names, or why they cannot be read.
    pub(crate) enlisted: Result<EnlistedHeader, String>,
    /// The end of the output.
    pub(crate) output: String,
}

/// Runs the command with this context. An error says why it did not end.
pub(crate) async fn run(command: &str, context: &str, within: Duration) -> Result<Done, String> {
    let mut group = Group::start(["sh", "-c", command], ("PACTUM_CONTEXT", context))
        .map_err(|error| format!("sh cannot be started: {error}"))?;
    match timeout(within, group.wait()).await {
        Ok(Ok(ended)) => {
            let lines = group.output().lines();
            let status = lines.iter().rev().find_map(|line| status(line));
            let refused = status.map_or(!ended.success(), |status| status >= 400);
            Ok(Done { refused, status, enlisted: enlisted(&lines), output: group.output().end() })
        }
        Ok(Err(error)) => Err(error.to_string()),
        Err(_elapsed) => {
            let output = group.output().end();
            group.kill().await;
            Err(format!("the command did not end within {}; {output}", pactum_terminal::table::age(within)))
        }
    }
}

/// The status in a line such as `HTTP/1.1 200 OK`. `curl -v` writes `< ` before it.
fn status(line: &str) -> Option<u16> {
    let mut words = line.trim_start_matches(['<', ' ']).strip_prefix("HTTP/")?.split(' ');
    words.nth(1)?.parse().ok().filter(|status| *status >= 200)
}

/// The entries of all `pactum-enlisted` headers in the output.
fn enlisted(lines: &[String]) -> Result<EnlistedHeader, String> {
    let mut all = EnlistedHeader::default();
    for line in lines {
        let Some((name, value)) = line.trim_start_matches(['<', ' ', '\t']).split_once(':') else { continue };
        if !name.eq_ignore_ascii_case(ENLISTED_HEADER) {
            continue;
        }
        let one = headers::parse_enlisted(value.trim()).map_err(|error| format!("{error}, in {line:?}"))?;
        all.branches.extend(one.branches);
        all.more |= one.more;
        all.too_many |= one.too_many;
    }
    Ok(all)
}

/// Contexts that a service must refuse, with what is wrong with each.
pub(crate) fn malformed(context: &str) -> Vec<(&'static str, String)> {
    let (ids, millis) = context.rsplit_once('-').unwrap_or_default();
    let (incarnation, gid) = ids.split_once('-').unwrap_or_default();
    vec![
        ("without the milliseconds", ids.to_owned()),
        ("with a gid that is too short", format!("{incarnation}-{}-{millis}", &gid[1..])),
        ("with the gid in upper case", format!("{incarnation}-{}-{millis}", gid.to_uppercase())),
        ("with more than an hour left", format!("{ids}-3600001")),
        ("that is another word", "none".to_owned()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_found_in_the_output_of_curl_and_grpcurl() {
        let branch = "00000000000000ab:bank-a:0199c3d0cccc70008000000000000003:1";
        for before in ["pactum-enlisted: ", "Pactum-Enlisted:", "< pactum-enlisted: "] {
            let lines = ["HTTP/1.1 100 Continue", "x: y", &format!("{before}{branch}"), "", "body"];
            let lines = lines.map(str::to_owned);
            assert_eq!(enlisted(&lines).unwrap().branches.len(), 1, "{before}");
            assert_eq!(lines.iter().find_map(|line| status(line)), None);
        }
        assert!(enlisted(&["pactum-enlisted: x".to_owned()]).is_err());
        assert_eq!(status("HTTP/1.1 500 Internal Server Error"), Some(500));
        assert_eq!(status("< HTTP/2 204"), Some(204));
    }

    #[test]
    fn malformed_contexts_are_malformed() {
        let context = "0199c3d0aaaa70008000000000000001-0199c3d0bbbb70008000000000000002-1500";
        for (what, context) in malformed(context) {
            assert!(headers::parse_context(&context).is_err(), "{what}");
        }
    }

    #[tokio::test]
    async fn a_command_gets_the_context_and_is_limited_in_time() {
        let patience = Duration::from_mins(1);
        let done = run("echo \"HTTP/1.1 418 $PACTUM_CONTEXT\"", "here", patience).await.unwrap();
        assert!(done.refused && done.output.ends_with("418 here"));
        assert!(run("exit 1", "", patience).await.unwrap().refused);
        assert!(run("sleep 600", "", Duration::from_millis(10)).await.unwrap_err().contains("did not end"));
    }
}
