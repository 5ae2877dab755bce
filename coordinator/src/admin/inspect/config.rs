//! The settings of this coordinator, with their origins.

use pactum_proto::v1;

use crate::config::Setting;

/// The settings as a message. They do not change while a coordinator runs.
pub(in crate::admin) fn told(settings: &[Setting]) -> v1::GetConfigResponse {
    let settings = settings.iter().map(|setting| v1::Setting {
        key: setting.key.clone(),
        value: setting.value.clone(),
        origin: setting.origin.clone(),
    });
    v1::GetConfigResponse { settings: settings.collect() }
}
