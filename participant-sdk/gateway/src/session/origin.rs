//! Tells operators whose transaction a root is.

use pactum::Transaction;

/// `given` is the name that came with the call. The two others are from the session's settings.
pub(super) fn describe(
    root: &mut Transaction,
    [set, application]: [&str; 2],
    login: &str,
    given: Option<&str>,
) {
    let names = [given.unwrap_or_default(), set, application];
    let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or(login);
    root.describe(name, &[("login", login), ("application", application)]);
}

/// The value of an option in a comment, such as `/* pactum.name=sale */`. Unlike a setting, that costs the client no round trip.
pub(super) fn in_comment<'a>(call: &'a [u8], option: &str) -> Option<&'a str> {
    let (_, rest) = str::from_utf8(call).ok()?.split_once(&format!("/* pactum.{option}="))?;
    Some(rest.split_once("*/")?.0.trim())
}
