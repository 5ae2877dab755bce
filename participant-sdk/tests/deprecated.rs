//! Tests of the deprecated forms, and of what only happens without strict mode.

#![expect(deprecated, reason = "released programs use these forms, which must keep working")]

mod closures;
#[cfg(feature = "embedded")]
mod lone_commit;
mod released_interface;
#[cfg(feature = "embedded")]
mod split;

/// Starts a service without strict mode, for tests that compare the two modes.
#[cfg(feature = "embedded")]
pub(crate) async fn lenient(log: &str) -> pactum::Pactum {
    pactum::Pactum::embedded(log).await.unwrap()
}

pub(crate) fn lenient_participant(address: &str) -> pactum::participant::ParticipantBuilder {
    pactum::Participant::builder([address])
}

#[cfg(feature = "embedded")]
#[tokio::test]
async fn the_type_of_a_helpers_error_can_be_found() {
    let pactum = lenient("memory:").await;
    let done = pactum.atomic(async |_| -> anyhow::Result<()> {
        Ok(pactum.join(async |_| Err(std::fmt::Error.into())).await?)
    });
    assert!(done.await.unwrap_err().root_cause().is::<std::fmt::Error>());
}
