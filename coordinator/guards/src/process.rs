//! The name under which operators see this process.

/// The machine and the process id, as in `web-1/4711`. A coordinator and the participants in its process have the same name.
pub fn name() -> String {
    let host = whoami::hostname().unwrap_or_else(|_| "unknown".to_owned());
    format!("{host}/{}", std::process::id())
}
