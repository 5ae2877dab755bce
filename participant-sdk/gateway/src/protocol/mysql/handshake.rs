//! The first two messages of a connection: the server's greeting, and the client's response.
//!
//! Both pass with fewer capabilities. The gateway keeps those that leave the framing of commands and answers as it is, and so
//! hides compression, query attributes, and whatever later versions will add.

use super::packet::{flags, text};
use crate::protocol::wire::{Fault, Reader};

/// MariaDB leaves this one out, and then has 32 more.
const IS_MYSQL: u32 = 1;
const COMPRESSION: u32 = 1 << 5;
const PROTOCOL_41: u32 = 1 << 9;
const TLS: u32 = 1 << 11;
const PASSWORD_HAS_LENGTH: u32 = 1 << 15;
const MULTI_STATEMENTS: u32 = 1 << 16;
const KEPT: u32 = 0xc0ff_ffff & !COMPRESSION;

/// Of MariaDB's own: batches of parameters, the names of types such as JSON, and a result for each part of a batch.
const EXTENDED_METADATA: u8 = 1 << 3;
const KEPT_OF_MARIADB: [u8; 4] = [1 << 2 | EXTENDED_METADATA | 1 << 5, 0, 0, 0];

/// The part of a response that is also the request for TLS.
const FIXED: usize = 32;

/// Takes the unknown capabilities out of a greeting, and TLS unless the gateway offers it. Returns whether it still has TLS.
///
/// # Errors
/// It is not a greeting of MySQL or MariaDB.
pub fn narrow_greeting(greeting: &mut [u8], offers_tls: bool) -> Result<bool, Fault> {
    let mut reader = Reader(greeting);
    let is_known = reader.bytes(1) == Some(&[10]) && reader.text().is_some() && reader.bytes(13).is_some();
    let start = greeting.len() - reader.0.len();
    let Some(flags) = greeting.get_mut(start..start + 18).filter(|_| is_known) else {
        return Err(Fault(String::from("the server is neither MySQL nor MariaDB")));
    };
    // The character set and the status stand between the two halves.
    let kept = u32::from_le_bytes([flags[0], flags[1], flags[5], flags[6]])
        & KEPT
        & if offers_tls { !0 } else { !TLS };
    [flags[0], flags[1], flags[5], flags[6]] = kept.to_le_bytes();
    narrow_mariadb(&mut flags[14..]);
    Ok(kept & TLS != 0)
}

fn narrow_mariadb(capabilities: &mut [u8]) {
    capabilities.iter_mut().zip(KEPT_OF_MARIADB).for_each(|(byte, kept)| *byte &= kept);
}

/// A client's response to the greeting, with the capabilities that the gateway keeps.
#[derive(Debug)]
pub struct Response {
    pub(crate) body: Vec<u8>,
    pub(crate) sequence: u8,
    /// The name of the account. It is empty in a request for TLS.
    pub(crate) user: String,
    pub(super) has_password: bool,
    /// It was not offered, but such a client would compress its commands all the same.
    pub(crate) asks_for_compression: bool,
    capabilities: u32,
}

impl Response {
    /// # Errors
    /// It is too short, or of a protocol from before MySQL 4.1.
    pub fn read(mut body: Vec<u8>, sequence: u8) -> Result<Self, Fault> {
        let unknown = || Fault(String::from("this is not the protocol of MySQL 4.1 or later"));
        let (fixed, rest) = body.split_first_chunk_mut::<FIXED>().ok_or_else(unknown)?;
        let mut reader = Reader(fixed);
        let capabilities = flags(&mut reader).zip(flags(&mut reader)).ok_or_else(unknown)?;
        let asks_for_compression = u32::from(capabilities.0) & COMPRESSION != 0;
        let capabilities = (u32::from(capabilities.0) | u32::from(capabilities.1) << 16) & KEPT;
        if !capabilities & (PROTOCOL_41 | PASSWORD_HAS_LENGTH) != 0 {
            return Err(unknown());
        }
        fixed[..4].copy_from_slice(&capabilities.to_le_bytes());
        narrow_mariadb(&mut fixed[FIXED - 4..]);

        let mut reader = Reader(rest);
        let user = String::from_utf8_lossy(reader.text().unwrap_or_default()).into_owned();
        let has_password = text(&mut reader).is_some_and(is_password);
        Ok(Self { body, sequence, user, has_password, asks_for_compression, capabilities })
    }

    pub(crate) fn asks_for_tls(&self) -> bool {
        self.capabilities & TLS != 0
    }

    /// What asks the server for TLS on behalf of this client.
    pub(crate) fn request_for_tls(&self) -> &[u8] {
        &self.body[..FIXED]
    }

    /// Forgets MariaDB's own capabilities, unless the server has offered them in this narrowed greeting.
    pub(crate) fn keep_offered(&mut self, greeting: &[u8]) {
        let version = Reader(greeting).text().unwrap_or_default();
        let offered = greeting.get(version.len() + 28).filter(|_| self.capabilities & IS_MYSQL == 0);
        self.body[FIXED - 4] &= offered.unwrap_or(&0);
    }

    pub(super) fn has_multi_statements(&self) -> bool {
        self.capabilities & MULTI_STATEMENTS != 0
    }

    pub(super) fn has_extended_metadata(&self) -> bool {
        self.body[FIXED - 4] & EXTENDED_METADATA != 0
    }
}

/// Whether a message of a login carries a password, or a proof of one. A single byte asks for the server's key.
pub(super) fn is_password(message: &[u8]) -> bool {
    message.len() > 1 && message.iter().any(|byte| *byte != 0)
}

/// The same for the body of a `COM_CHANGE_USER`.
pub(super) fn changes_user_with_password(body: &[u8]) -> bool {
    let mut reader = Reader(body);
    reader.text().and_then(|_user| text(&mut reader)).is_some_and(is_password)
}
