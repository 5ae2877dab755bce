//! Files that a coordinator could not read again, for `check` and `doctor`.

use pactum_coordinator::config::RELOAD_FAILED;
use pactum_proto::v1;

use super::{Admin, Effect};
use crate::failure::Failure;

impl Admin {
    /// One sentence for each file that has changed and is not in force.
    pub(crate) async fn failed_reloads(&self) -> Result<Vec<String>, Failure> {
        let mut client = self.client.clone();
        let told = self.call(Effect::None, client.get_config(v1::GetConfigRequest {})).await?;
        let sentence = |v1::Setting { key, value, .. }: v1::Setting| {
            let file = key.strip_prefix(RELOAD_FAILED)?;
            Some(format!("a change of {file} is not in force, so who was removed keeps access: {value}"))
        };
        Ok(told.settings.into_iter().filter_map(sentence).collect())
    }
}
