//! Keeps what users and databases have written from acting on the terminal.

use std::fmt::Write as _;

/// Spells out control characters, except for line feeds and tabs. JSON keeps its meaning, since it has the same escapes.
pub fn harmless(text: &str) -> String {
    escaped(text, &['\n', '\t'])
}

/// The same for a value that must not begin a line of its own.
pub fn one_line(text: &str) -> String {
    escaped(text, &[])
}

fn escaped(text: &str, kept: &[char]) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        // These separate lines, or turn the direction of the text that follows.
        let moves_text = matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if (letter.is_control() || moves_text) && !kept.contains(&letter) {
            let _written = write!(shown, "\\u{:04x}", u32::from(letter));
        } else {
            shown.push(letter);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_spelled_out_and_json_keeps_its_meaning() {
        let text = "kü\x1b[2J\r\u{9b}\u{202e}\n";
        assert_eq!(one_line(text), r"kü\u001b[2J\u000d\u009b\u202e\u000a");
        let json = harmless(&serde_json::to_string_pretty(&[text]).unwrap());
        assert_eq!(serde_json::from_str::<Vec<String>>(&json).unwrap(), [text]);
    }
}
