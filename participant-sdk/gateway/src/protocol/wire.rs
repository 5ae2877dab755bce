//! Reads and writes single messages of PostgreSQL's protocol, version 3.

use bytes::{BufMut as _, BytesMut};

use super::message::{Backend, Field};

/// The type and the length of a message.
pub(crate) const HEAD: usize = 5;

/// The server compares only so many bytes of a name.
pub(super) const NAME_MAX: usize = 63;

/// A message breaks the protocol, so the connection must end.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Fault(pub String);

/// The type and the length of the body of the message at the start of `bytes`. `None` until its head has arrived.
pub(crate) fn head<K: From<u8>>(bytes: &[u8]) -> Result<Option<(K, usize)>, Fault> {
    let Some(&[kind, a, b, c, d]) = bytes.first_chunk() else { return Ok(None) };
    match i32::from_be_bytes([a, b, c, d]).checked_sub(4).map(usize::try_from) {
        Some(Ok(length)) => Ok(Some((kind.into(), length))),
        Some(Err(_)) | None => {
            Err(Fault(format!("a message of type {} has an invalid length", kind.escape_ascii())))
        }
    }
}

/// Appends a message whose body is these parts.
pub(crate) fn put(out: &mut BytesMut, kind: impl Into<u8>, parts: &[&[u8]]) {
    out.put_u8(kind.into());
    out.put_i32(length(4 + parts.iter().map(|part| part.len()).sum::<usize>()));
    for part in parts {
        out.put_slice(part);
    }
}

/// The length of something that the gateway has in memory.
pub(crate) fn length(bytes: usize) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}

/// Reads the fields of a body, one after the other. Each method returns `None` if the body is too short.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    /// A string, without its final zero.
    pub(crate) fn text(&mut self) -> Option<&'a [u8]> {
        let text = self.bytes(self.0.iter().position(|byte| *byte == 0)?)?;
        self.bytes(1).map(|_| text)
    }

    pub(crate) fn bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes)
    }

    pub(crate) fn count(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes(*self.bytes(2)?.first_chunk()?))
    }

    pub(crate) fn number(&mut self) -> Option<i32> {
        Some(i32::from_be_bytes(*self.bytes(4)?.first_chunk()?))
    }

    /// A parameter or a column. The inner `None` is NULL.
    #[allow(clippy::option_option, reason = "too short is not NULL")]
    pub(crate) fn value(&mut self) -> Option<Option<&'a [u8]>> {
        usize::try_from(self.number()?).map_or(Some(None), |length| self.bytes(length).map(Some))
    }
}

/// An error or a notice: the body of such a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report(Vec<u8>);

impl Report {
    /// An error after which the session goes on.
    pub fn error(sqlstate: &str, message: &str) -> Self {
        Self::new("ERROR", sqlstate, &format!("pactum: {message}"))
    }

    /// An error that MySQL or MariaDB has sent.
    pub(super) fn of_server(sqlstate: &str, message: &str) -> Self {
        Self::new("ERROR", sqlstate, message)
    }

    pub(crate) fn warning(message: &str) -> Self {
        Self::new("WARNING", "01000", &format!("pactum: {message}"))
    }

    fn new(severity: &str, sqlstate: &str, message: &str) -> Self {
        Self(vec![0])
            .with(Field::TranslatedSeverity, severity)
            .with(Field::Severity, severity)
            .with(Field::Sqlstate, sqlstate)
            .with(Field::Message, message)
    }

    /// One that the server has sent. Of a very long one, these are the fields that are complete.
    pub(crate) fn read(body: &[u8]) -> Self {
        let end = fields(body).map(|(_, text)| text.len() + 2).sum();
        Self([&body[..end], &[0]].concat())
    }

    /// What operators may learn of a statement's error. Its message may quote the application's values.
    pub(super) fn without_values(&self) -> Self {
        let names = [("table", Field::Table), ("constraint", Field::Constraint)]
            .map(|(kind, field)| self.field(field).map_or_default(|name| format!(", {kind} {name}")));
        let sqlstate = self.field(Field::Sqlstate).unwrap_or_default();
        Self::of_server(&sqlstate, &format!("a statement has failed{}", names.concat()))
    }

    /// The same with advice.
    #[must_use]
    pub(crate) fn hint(self, hint: &str) -> Self {
        self.with(Field::Hint, hint)
    }

    /// The same as the last message of a connection.
    #[must_use]
    pub(crate) fn fatal(&self) -> Self {
        let mut body = b"SFATAL\0VFATAL\0".to_vec();
        for (code, text) in
            fields(&self.0).filter(|(code, _)| !matches!(code, Field::TranslatedSeverity | Field::Severity))
        {
            body.extend([&[code.into()], text, &[0]].concat());
        }
        body.push(0);
        Self(body)
    }

    /// Writes only ASCII, which is valid in every encoding of a client.
    fn with(mut self, code: Field, text: &str) -> Self {
        self.0.pop();
        self.0.push(code.into());
        self.0.extend(
            text.chars().map(|c| u8::try_from(c).ok().filter(|c| (1..0x80).contains(c)).unwrap_or(b'?')),
        );
        self.0.extend([0, 0]);
        self
    }

    pub(crate) fn field(&self, code: Field) -> Option<String> {
        fields(&self.0)
            .find(|(found, _)| *found == code)
            .map(|(_, text)| String::from_utf8_lossy(text).into_owned())
    }

    /// Whether its severity, which is not translated, is this one.
    pub(crate) fn is(&self, severity: &str) -> bool {
        self.field(Field::Severity).is_some_and(|found| found == severity)
    }

    /// Appends it as a message.
    pub(crate) fn put(&self, out: &mut BytesMut) {
        put(out, if self.is("WARNING") { Backend::Notice } else { Backend::Error }, &[&self.0]);
    }
}

fn fields(body: &[u8]) -> impl Iterator<Item = (Field, &[u8])> {
    let mut reader = Reader(body);
    std::iter::from_fn(move || reader.text()?.split_first().map(|(code, text)| (Field::from(*code), text)))
}
