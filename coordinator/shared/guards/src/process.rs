//! The name under which operators see this process.

use std::sync::OnceLock;

static SIMULATED: OnceLock<&str> = OnceLock::new();

/// Returns the host name and the process id, as in `web-1/4711`. A coordinator and the participants in its process have
/// the same name.
pub fn name() -> String {
    if let Some(name) = SIMULATED.get() {
        return (*name).to_owned();
    }

    let host = whoami::hostname().unwrap_or_else(|_| "unknown".to_owned());
    format!("{host}/{}", std::process::id())
}

/// Sets a fixed name for a simulation, in which every run must send the same bytes. Only the first call has an effect.
pub fn simulate_name(name: &'static str) {
    SIMULATED.get_or_init(|| name);
}
