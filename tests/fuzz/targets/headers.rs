//! The texts that name a transaction: what is accepted keeps the limits, and is written back with the same meaning.

#![no_main]

use pactum_core::id::PreparedName;
use pactum_proto::headers::{self, BRANCHES_MAX, EnlistedHeader, TIME_LEFT_MAX};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let text = &*String::from_utf8_lossy(bytes);
    if let Ok((id, time_left)) = headers::parse_context(text) {
        assert!(!id.gid.is_nil() && !id.incarnation.is_nil() && time_left <= TIME_LEFT_MAX);
        assert_eq!(headers::format_context(&id, time_left), text, "a context has one spelling");
    }
    if let Ok(enlisted) = headers::parse_enlisted(text) {
        assert!(enlisted.branches.len() <= BRANCHES_MAX);
        assert_eq!(enlisted.branches.len() * 3, text.matches(':').count(), "no branch is dropped");
        let written = headers::format_enlisted(&enlisted).expect("an accepted header reports something");
        let too_many = EnlistedHeader { too_many: true, ..EnlistedHeader::default() };
        assert_eq!(
            headers::parse_enlisted(&written),
            Ok(if enlisted.too_many { too_many } else { enlisted })
        );
    }
    if headers::is_traceparent(text) {
        assert!(text.len() == 55 && text.is_ascii());
    }
    if let Ok(name) = text.parse::<PreparedName>() {
        assert_eq!(name.to_string(), text);
        // The name stands between quotes in SQL, and PostgreSQL limits its length.
        assert!(text.len() < 200 && !text.contains(['\'', '\\', '\0']));
    }
});
