//! Counts the gRPC messages of an HTTP/2 connection.
//!
//! Frames have a length, a type, flags and a stream (RFC 9113, section 4.1). The DATA frames of a stream hold messages,
//! each after one byte of flags and four bytes of length (gRPC over HTTP2, *Length-Prefixed-Message*). A message can
//! continue in the next frame. Everything else is skipped. Each frame is collected whole before it is read.

use std::collections::HashMap;

use super::Unclear;

/// The client sends this before its first frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const END_STREAM: u8 = 1;
const PADDED: u8 = 8;

/// The state of a connection.
#[derive(Debug, Default)]
pub(super) struct Conversation {
    client: Direction,
    server: Direction,
    /// How many bytes of the preface were read.
    preface: usize,
}

impl Conversation {
    /// Reads data of the client. Returns how many messages have ended.
    pub(super) fn client(&mut self, mut bytes: &[u8]) -> Result<u64, Unclear> {
        while self.preface < PREFACE.len() {
            let Some((&byte, rest)) = bytes.split_first() else { return Ok(0) };
            if byte != PREFACE[self.preface] {
                return Err(Unclear);
            }
            self.preface += 1;
            bytes = rest;
        }
        self.client.hear(bytes)
    }

    /// Reads data of the server. Returns how many messages have ended.
    pub(super) fn server(&mut self, bytes: &[u8]) -> Result<u64, Unclear> {
        self.server.hear(bytes)
    }
}

/// The frames of one direction.
#[derive(Debug, Default)]
struct Direction {
    /// The beginning of a frame whose end has not arrived yet.
    unread: Vec<u8>,
    /// For each open stream, the beginning of a message whose end has not arrived yet.
    messages: HashMap<u32, Vec<u8>>,
}

impl Direction {
    /// Reads data. Returns how many messages have ended.
    fn hear(&mut self, bytes: &[u8]) -> Result<u64, Unclear> {
        self.unread.extend_from_slice(bytes);
        let (mut rest, mut ended) = (&self.unread[..], 0);
        while let Some((&[high, middle, low, kind, flags, stream @ ..], after)) =
            rest.split_first_chunk::<9>()
            && let Some((payload, after)) =
                after.split_at_checked(u32::from_be_bytes([0, high, middle, low]) as usize)
        {
            // The highest bit of the stream's number is reserved.
            let stream = u32::from_be_bytes(stream) & 0x7fff_ffff;
            if kind == DATA {
                let data = if flags & PADDED == 0 { payload } else { unpadded(payload).ok_or(Unclear)? };
                ended += whole_messages(self.messages.entry(stream).or_default(), data);
            }
            if kind == RST_STREAM || matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0 {
                self.messages.remove(&stream);
            }
            rest = after;
        }

        self.unread = rest.to_vec();
        Ok(ended)
    }
}

/// The data of a padded frame, whose first byte is the length of the padding. `None` if the frame is too short for that.
fn unpadded(payload: &[u8]) -> Option<&[u8]> {
    let (&padding, rest) = payload.split_first()?;
    rest.get(..rest.len().checked_sub(padding.into())?)
}

/// Appends `data` to the unread bytes of a stream. Removes the messages that are complete, and returns their number.
fn whole_messages(unread: &mut Vec<u8>, data: &[u8]) -> u64 {
    unread.extend_from_slice(data);
    let mut ended = 0;
    while let Some((&[_flags, length @ ..], body)) = unread.split_first_chunk::<5>()
        && let length = u32::from_be_bytes(length) as usize
        && body.len() >= length
    {
        unread.drain(..5 + length);
        ended += 1;
    }
    ended
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, stream: u32, body: &[u8]) -> Vec<u8> {
        let length = u32::try_from(body.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags], &stream.to_be_bytes(), body].concat()
    }

    fn message(body: &[u8]) -> Vec<u8> {
        [&[0][..], &u32::try_from(body.len()).unwrap().to_be_bytes(), body].concat()
    }

    /// Reads the same bytes at once, cut in two at every position, and one by one.
    fn cut_everywhere(bytes: &[u8]) -> u64 {
        let whole = Direction::default().hear(bytes).unwrap();
        for cut in 0..=bytes.len() {
            let mut direction = Direction::default();
            let parts = direction.hear(&bytes[..cut]).unwrap() + direction.hear(&bytes[cut..]).unwrap();
            assert_eq!(parts, whole, "cut at {cut}");
        }
        let mut direction = Direction::default();
        let single: u64 = bytes.iter().map(|&byte| direction.hear(&[byte]).unwrap()).sum();
        assert_eq!(single, whole, "byte by byte");
        whole
    }

    #[test]
    fn only_messages_in_data_frames_count() {
        let settings = frame(4, 0, 0, &[0, 3, 0, 0, 0, 100]);
        let headers = frame(HEADERS, 4, 1, &message(b"not a message"));
        let data = frame(DATA, END_STREAM, 1, &message(b"one"));
        assert_eq!(cut_everywhere(&[settings, headers, data].concat()), 1);
    }

    #[test]
    fn a_frame_may_hold_several_messages_and_empty_ones() {
        let body = [message(b"one"), message(b""), message(b"three")].concat();
        assert_eq!(cut_everywhere(&frame(DATA, 0, 1, &body)), 3);
    }

    #[test]
    fn a_message_may_lie_in_several_frames_among_those_of_other_streams() {
        let long = message(&[0; 40]);
        for cut in 1..long.len() {
            let bytes = [
                frame(DATA, 0, 1, &long[..cut]),
                frame(DATA, 0, 3, &message(b"between")),
                frame(DATA, 0, 1, &long[cut..]),
            ];
            assert_eq!(Direction::default().hear(&bytes.concat()), Ok(2), "cut at {cut}");
        }
    }

    #[test]
    fn padding_is_no_message() {
        let padded = |body: &[u8], padding: u8| {
            frame(DATA, PADDED, 1, &[&[padding][..], body, &vec![0; usize::from(padding)]].concat())
        };
        let bytes = [padded(&message(b"one"), 11), padded(&[], 7), padded(&message(b"two"), 0)].concat();
        assert_eq!(cut_everywhere(&bytes), 2);
        assert_eq!(Direction::default().hear(&frame(DATA, PADDED, 1, &[2, 0])), Err(Unclear));
    }

    #[test]
    fn a_stream_that_ends_within_a_message_leaves_nothing() {
        let cut = &message(b"never heard out")[..9];
        for end in [frame(RST_STREAM, 0, 1, &[0; 4]), frame(HEADERS, END_STREAM, 1, &[])] {
            let mut direction = Direction::default();
            assert_eq!(direction.hear(&[frame(DATA, 0, 1, cut), end].concat()), Ok(0));
            assert!(direction.messages.is_empty());
        }
    }

    #[test]
    fn a_client_says_its_preface_first() {
        let bytes = [PREFACE.to_vec(), frame(DATA, 0, 1, &message(b"one"))].concat();
        for cut in 0..=bytes.len() {
            let mut conversation = Conversation::default();
            let parts = [&bytes[..cut], &bytes[cut..]].map(|part| conversation.client(part).unwrap());
            assert_eq!(parts.iter().sum::<u64>(), 1, "cut at {cut}");
        }
        assert_eq!(Conversation::default().client(b"GET / HTTP/1.1"), Err(Unclear));
    }
}
