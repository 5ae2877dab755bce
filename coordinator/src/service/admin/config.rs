//! The settings of this coordinator, with their origins.

use pactum_proto::v1;

use crate::config::{RELOAD_FAILED, Setting};
use crate::metrics::Reloads;

/// The settings as a message. They do not change while a coordinator runs, but the files that they name may. Those that
/// are not in force come first.
pub(super) fn told(settings: &[Setting], reloads: &Reloads) -> v1::GetConfigResponse {
    let failed = reloads.problems().into_iter().filter_map(|(file, problem)| {
        Some(v1::Setting {
            key: format!("{RELOAD_FAILED}{file}"),
            value: problem?,
            origin: "reload".to_owned(),
        })
    });
    let settings = settings.iter().map(|setting| v1::Setting {
        key: setting.key.clone(),
        value: setting.value.clone(),
        origin: setting.origin.clone(),
    });
    v1::GetConfigResponse { settings: failed.chain(settings).collect() }
}
