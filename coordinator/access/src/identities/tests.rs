use std::io::Write as _;

use super::*;

const SECRET: &str = "correct-horse-battery-staple-0123456789";
const OTHER: &str = "another-token-of-enough-characters-to-be-taken";
const SPIFFE: &str = "spiffe://example.org/shop";

fn hash(text: &str) -> String {
    hex::encode(Sha256::digest(text.as_bytes()))
}

/// An operator's token, as the released command wrote it.
fn entry(name: &str, role: &str, token: &str) -> String {
    format!(
        "[[token]]\nname = \"{name}\"\nrole = \"{role}\"\nsha256 = \"{}\"\ncreated = 2026-11-21T14:00:00Z\n",
        hash(token)
    )
}

fn shop() -> String {
    format!(
        "[[identity]]\nname = \"shop\"\ncertificate = \"{SPIFFE}\"\napplication = true\nresources = [\"orders\"]\n"
    )
}

fn written(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

/// Looks as often as it takes to read a change.
fn look_again(identities: &Identities) {
    let mut seen = Seen { read: None, last: None };
    identities.look(&mut seen);
    identities.look(&mut seen);
}

#[test]
fn a_token_is_found_by_its_text_and_by_nothing_else() {
    let file = written(&(entry("alice", "operator", SECRET) + &entry("wall", "viewer", OTHER)));
    let identities = Identities::open(file.path()).unwrap();
    let found =
        |text| identities.by_token(text).map(|known| (known.identity.name.clone(), known.identity.role));
    assert_eq!(found(SECRET), Some(("alice".into(), Some(Role::Operator))));
    assert_eq!(found(OTHER), Some(("wall".into(), Some(Role::Viewer))));
    for wrong in ["", "alice", &hash(SECRET), &SECRET[1..], &format!("{SECRET} ")] {
        assert_eq!(found(wrong), None, "{wrong:?}");
    }
}

#[test]
fn a_certificate_is_found_by_its_whole_name() {
    let file = written(&(shop() + &entry("alice", "operator", SECRET)));
    let identities = Identities::open(file.path()).unwrap();
    let known = identities.by_certificate(SPIFFE).unwrap();
    assert_eq!((known.identity.name.as_str(), known.identity.role), ("shop", None));
    assert!(known.identity.is_application && known.identity.speaks_for("orders"));
    assert!(!known.identity.speaks_for("order") && !known.identity.speaks_for("stock"));
    for other in ["shop", "spiffe://example.org/shop2", "spiffe://other.example/shop", "alice", ""] {
        assert!(identities.by_certificate(other).is_none(), "{other}");
    }
}

#[test]
fn a_file_is_read_as_editors_on_windows_save_it() {
    let text = entry("alice", "operator", SECRET).replace('\n', "\r\n");
    let utf16 = std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    for bytes in [format!("\u{feff}{text}").into_bytes(), utf16] {
        let file = written("");
        std::fs::write(file.path(), bytes).unwrap();
        let known = Identities::open(file.path()).unwrap().by_token(SECRET);
        assert_eq!(known.map(|known| known.identity.name.clone()).as_deref(), Some("alice"));
    }
}

#[test]
fn a_short_token_is_refused_even_if_its_hash_is_in_the_file() {
    let file = written(&entry("lazy", "operator", "hunter2"));
    assert_eq!(Identities::open(file.path()).unwrap().by_token("hunter2"), None);
}

#[test]
fn a_file_of_another_form_is_refused_and_the_error_names_what_is_wrong() {
    let good = entry("a", "viewer", SECRET);
    let cases = [
        ("[[token]]\nrole = \"viewer\"\n".to_owned(), "not a list of identities"),
        ("[[token]]\nname = \"a\"\n".to_owned(), "neither a certificate nor a token"),
        (good.replace("viewer", "admin"), "not a list of identities"),
        (format!("{good}\nscope = \"all\"\n"), "(scope)"),
        (good.replace(&hash(SECRET), "abc"), "64 hexadecimal digits"),
        (good.replace(&hash(SECRET), &"+1".repeat(32)), "64 hexadecimal digits"),
        (good.clone() + &good, "twice"),
        (good.clone() + &entry("b", "viewer", SECRET), "twice"),
        (good.replace("\"a\"", "\"\""), "is not a name"),
        (good.replace("role = \"viewer\"\n", ""), "may do nothing"),
        (shop() + &shop().replace("\"shop\"", "\"other\""), "same certificate"),
        (shop().replace("spiffe:", "https:"), "not a SPIFFE id"),
    ];
    for (text, problem) in cases {
        let error = Identities::open(written(&text).path()).unwrap_err().to_string();
        assert!(error.contains(problem), "{text}: {error}");
    }
    assert!(matches!(
        Identities::open(Path::new("/nowhere/at/all")),
        Err(IdentitiesError::Unreadable { .. })
    ));
    // The file holds a token itself where the list should be.
    for text in [SECRET.to_owned(), format!("token = \"{SECRET}\""), format!("{good}role = {SECRET}")] {
        let error = Identities::open(written(&text).path()).unwrap_err();
        assert!(!format!("{error} {error:?}").contains(SECRET), "{error:?}");
    }
}

#[test]
fn a_changed_file_is_read_again_and_a_broken_one_changes_nothing() {
    let file = written(&entry("alice", "operator", SECRET));
    let identities = Identities::open(file.path()).unwrap();
    let alice = identities.by_token(SECRET).unwrap();
    std::fs::write(file.path(), "not toml [").unwrap();
    look_again(&identities);
    assert!(identities.still_knows(&alice), "a slip of the pen locks nobody out");
    std::fs::write(file.path(), entry("alice", "viewer", SECRET)).unwrap();
    look_again(&identities);
    assert_eq!(identities.by_token(SECRET).unwrap().identity.role, Some(Role::Viewer));
    assert!(!identities.still_knows(&alice), "other rights");
    std::fs::write(file.path(), "").unwrap();
    look_again(&identities);
    assert_eq!(identities.by_token(SECRET), None, "revoked");
}

#[test]
fn a_file_that_is_being_written_is_not_read() {
    let file = written(&entry("alice", "operator", SECRET));
    let identities = Identities::open(file.path()).unwrap();
    let mut seen = Seen { read: Stamp::of(file.path()).ok(), last: None };
    std::fs::write(file.path(), "").unwrap();
    identities.look(&mut seen);
    std::fs::write(file.path(), entry("vera", "viewer", OTHER)).unwrap();
    identities.look(&mut seen);
    assert!(identities.by_token(SECRET).is_some(), "no look saw the same file twice");
    identities.look(&mut seen);
    assert!(identities.by_token(SECRET).is_none() && identities.by_token(OTHER).is_some());
}

#[test]
fn one_token_replaces_another_without_a_gap() {
    let with = |hashes: &[&str]| {
        let hashes: Vec<String> = hashes.iter().map(|text| format!("\"{}\"", hash(text))).collect();
        format!("[[identity]]\nname = \"shop\"\napplication = true\nsha256 = [{}]\n", hashes.join(", "))
    };
    let file = written(&with(&[SECRET]));
    let identities = Identities::open(file.path()).unwrap();
    let old = identities.by_token(SECRET).unwrap();
    std::fs::write(file.path(), with(&[SECRET, OTHER])).unwrap();
    look_again(&identities);
    assert!(identities.still_knows(&old) && identities.by_token(OTHER).is_some());
    std::fs::write(file.path(), with(&[OTHER])).unwrap();
    look_again(&identities);
    assert!(!identities.still_knows(&old) && identities.by_token(OTHER).is_some());
}

#[test]
fn a_certificate_counts_while_it_is_valid_and_names_exactly_one_identity() {
    let with = |names: &[&str]| {
        let table =
            |name| format!("[[identity]]\nname = \"{name}\"\ncertificate = \"{name}\"\nrole = \"viewer\"\n");
        names.iter().map(table).collect::<Vec<_>>().concat()
    };
    let file = written(&with(&["shop.prod"]));
    let identities = Identities::open(file.path()).unwrap();
    let names = name::all_of_certificate([], ["shop", "*.shop", "shop.prod", "Shop.Prod", SPIFFE]);
    assert_eq!(names.as_ref().unwrap(), &["shop", "shop.prod"]);
    let holder = Arc::new(Holder { names, until: i64::MAX });
    let admitted = identities.admit(None, Some(&holder)).unwrap();
    assert_eq!((admitted.known().identity.name.as_str(), admitted.lapsed()), ("shop.prod", None));
    // On a connection that was opened in time.
    let expired = Arc::new(Holder { until: 1, ..Holder::clone(&holder) });
    assert!(identities.admit(None, Some(&expired)).unwrap_err().contains("has expired"));
    std::fs::write(file.path(), with(&["shop.prod", "shop"])).unwrap();
    look_again(&identities);
    assert!(admitted.lapsed().unwrap().contains("more than one identity: shop and shop.prod"));
}
