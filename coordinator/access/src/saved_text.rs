//! Reads text files, in the encodings that editors write, and notices when they change.
//!
//! Editors on Windows put a byte-order mark (U+FEFF) at the start of a file, or save it as UTF-16. A file without a
//! mark must be UTF-8.

use std::io;
use std::path::Path;
use std::time::SystemTime;

/// Reads a text file: UTF-8 with or without a byte-order mark, or UTF-16 with one.
///
/// # Errors
/// The file cannot be read, or has another encoding. Then the error names the line.
pub fn read_text(path: &Path) -> io::Result<String> {
    to_text(&std::fs::read(path)?)
}

/// The same for bytes that have been read already.
///
/// # Errors
/// They are in another encoding.
pub fn to_text(bytes: &[u8]) -> io::Result<String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // UTF-16 without a mark reads as UTF-8 with zeros.
    let Some(wrong) = text.find(|letter| letter == '\0' || is_malformed && letter == '\u{fffd}') else {
        return Ok(text.into_owned());
    };
    let problem = format!("line {} is not UTF-8 text: save it as UTF-8", line_at(&text, wrong));
    Err(io::Error::new(io::ErrorKind::InvalidData, problem))
}

/// Tells whether a file has changed since it was read: its content, owner or mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    modified: Option<SystemTime>,
    bytes: u64,
    inode: u64,
    changed: (i64, i64),
}

impl Stamp {
    /// The stamp of a file now. Take it before reading, so that a change in between is noticed at the next look.
    ///
    /// # Errors
    /// There is no such file.
    pub fn of(path: &Path) -> io::Result<Self> {
        let metadata = std::fs::metadata(path)?;
        #[cfg(unix)]
        let (inode, changed) = {
            use std::os::unix::fs::MetadataExt as _;
            (metadata.ino(), (metadata.ctime(), metadata.ctime_nsec()))
        };
        #[cfg(not(unix))]
        let (inode, changed) = (0, (0, 0));
        Ok(Self { modified: metadata.modified().ok(), bytes: metadata.len(), inode, changed })
    }

    /// The file's size.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// The line number, from 1, of a position in a text.
pub fn line_at(text: &str, position: usize) -> usize {
    text.as_bytes()[..position.min(text.len())].split(|byte| *byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_in_each_encoding_that_says_what_it_is() {
        let text = "größe = 'ß𝄞'\r\n";
        let pairs = |write: fn(u16) -> [u8; 2]| {
            "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(write).collect::<Vec<u8>>()
        };
        for bytes in [
            text.as_bytes().to_vec(),
            format!("\u{feff}{text}").into_bytes(),
            pairs(u16::to_le_bytes),
            pairs(u16::to_be_bytes),
        ] {
            assert_eq!(to_text(&bytes).unwrap(), text, "{bytes:x?}");
        }
        assert_eq!(to_text(b"").unwrap(), "");
    }

    #[test]
    fn another_encoding_is_refused_with_the_line_and_what_to_do() {
        for (bytes, said) in [
            (&b"a\nb = '\xfc'\n"[..], "line 2 is not UTF-8"),
            (b"a\0=\0", "line 1 is not UTF-8"),
            (b"\xff\xfea", "line 1 is not UTF-8"),
            (b"\xff\xfe\x00\xd8", "line 1 is not UTF-8"),
        ] {
            let error = to_text(bytes).unwrap_err().to_string();
            assert!(error.contains(said) && error.contains("save it as UTF-8"), "{error}");
        }
    }
}
