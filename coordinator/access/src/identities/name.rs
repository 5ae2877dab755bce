//! The names in a client certificate: one SPIFFE id or, without any, its DNS names. Each is compared as a whole.

/// Longest SPIFFE id (SPIFFE-ID, section 2.3).
const SPIFFE_BYTES_MAX: usize = 2048;

/// Checks a name as it stands in a file of identities, and returns it as it is compared.
///
/// # Errors
/// It is neither a SPIFFE id nor a DNS name. The text says why.
pub fn read(text: &str) -> Result<String, String> {
    match text.split_once("://") {
        Some(("spiffe", rest)) => {
            spiffe(rest).map_err(|why| format!("{text:?} is not a SPIFFE id: {why}"))?;
            Ok(text.to_owned())
        }
        Some(_) => Err(format!("{text:?} is not a SPIFFE id, which begins with spiffe://")),
        None => dns(text).ok_or_else(|| {
            format!("{text:?} is neither a SPIFFE id (spiffe://domain/path) nor a DNS name without *")
        }),
    }
}

/// The names that a certificate gives its holder, from its alternative names. DNS names that no identity can have, such
/// as those with `*`, are left out.
///
/// # Errors
/// There is none, or more than one URI. The text says why.
pub fn all_of_certificate<'a>(
    uris: impl IntoIterator<Item = &'a str>,
    dns_names: impl IntoIterator<Item = &'a str>,
) -> Result<Vec<String>, String> {
    let mut uris = uris.into_iter();
    match (uris.next(), uris.next()) {
        (Some(_), Some(_)) => {
            return Err("the certificate has more than one URI, so it is no SPIFFE identity".to_owned());
        }
        (Some(uri), None) => {
            return read(uri).map(|id| vec![id]).map_err(|why| format!("the certificate's URI {why}"));
        }
        (None, _) => {}
    }
    let mut problem =
        "the certificate has no SPIFFE id and no DNS name (subjectAltName); its common name does not count"
            .to_owned();
    let mut names = Vec::new();
    for name in dns_names {
        match read(name) {
            // A DNS name never stands for a SPIFFE id.
            Ok(name) if name.contains(':') || names.contains(&name) => {}
            Ok(name) => names.push(name),
            Err(why) => problem = format!("the certificate's DNS name {why}"),
        }
    }
    if names.is_empty() { Err(problem) } else { Ok(names) }
}

/// As [`all_of_certificate`], for a certificate with one name.
///
/// # Errors
/// There is none, or more than one. The text says why.
pub fn of_certificate<'a>(
    uris: impl IntoIterator<Item = &'a str>,
    dns_names: impl IntoIterator<Item = &'a str>,
) -> Result<String, String> {
    match <[String; 1]>::try_from(all_of_certificate(uris, dns_names)?) {
        Ok([name]) => Ok(name),
        Err(_several) => Err("the certificate has more than one DNS name, and no SPIFFE id".to_owned()),
    }
}

/// SPIFFE-ID, section 2.
fn spiffe(rest: &str) -> Result<(), &'static str> {
    if rest.len() + "spiffe://".len() > SPIFFE_BYTES_MAX {
        return Err("it has more than 2048 bytes");
    }
    let (domain, path) = rest.split_once('/').ok_or("it has no path after the trust domain")?;
    let in_domain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-._".contains(c);
    if domain.is_empty() || domain.len() > 255 || !domain.chars().all(in_domain) {
        return Err("the trust domain may have a-z, 0-9, '-', '.' and '_'");
    }
    let in_path = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    let is_segment =
        |part: &str| !part.is_empty() && part != "." && part != ".." && part.chars().all(in_path);
    if path.split('/').all(is_segment) {
        Ok(())
    } else {
        Err("the parts of its path may have a-z, A-Z, 0-9, '-', '.' and '_', and none may be empty, . or ..")
    }
}

/// A DNS name in lower case, without a last dot.
fn dns(text: &str) -> Option<String> {
    let fits = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(fits)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let name = text.strip_suffix('.').unwrap_or(text);
    (name.len() <= 253 && name.split('.').all(is_label)).then(|| name.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_a_whole_spiffe_id_or_a_dns_name() {
        for good in ["spiffe://example.org/shop", "spiffe://td_1/ns/prod/sa/Shop.v2", "shop", "shop.internal"]
        {
            assert_eq!(read(good).as_deref(), Ok(good));
        }
        assert_eq!(read("Shop.Internal.").as_deref(), Ok("shop.internal"));
        for bad in [
            "",
            "spiffe://",
            "spiffe://example.org",
            "spiffe://example.org/",
            "spiffe://example.org/shop/",
            "spiffe://example.org//shop",
            "spiffe://example.org/../shop",
            "spiffe://Example.org/shop",
            "spiffe://example.org:443/shop",
            "spiffe://user@example.org/shop",
            "spiffe://example.org/shop?x",
            "spiffe://example.org/sh%6fp",
            "https://example.org/shop",
            "*.internal",
            "shop internal",
            "-shop",
            "a..b",
            "CN=shop",
        ] {
            assert!(read(bad).is_err(), "{bad}");
        }
        assert!(read(&format!("spiffe://td/{}", "a".repeat(2048))).is_err());
    }

    #[test]
    fn a_certificate_names_exactly_one() {
        let id = "spiffe://example.org/shop";
        assert_eq!(of_certificate([id], []).as_deref(), Ok(id));
        // Servers often have a DNS name beside their SPIFFE id, which then decides.
        assert_eq!(of_certificate([id], ["shop", "shop.internal"]).as_deref(), Ok(id));
        assert_eq!(of_certificate([], ["shop"]).as_deref(), Ok("shop"));
        let none: [&str; 0] = [];
        for (uris, dns_names, why) in [
            (&none[..], &none[..], "no SPIFFE id and no DNS name"),
            (&[], &["shop", "orders"], "more than one DNS name"),
            (&[id, "spiffe://example.org/orders"], &[], "more than one URI"),
            (&[id, id], &[], "more than one URI"),
            (&["https://example.org"], &["shop"], "not a SPIFFE id"),
            (&[], &["*.internal"], "DNS name"),
        ] {
            let error = of_certificate(uris.iter().copied(), dns_names.iter().copied()).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
