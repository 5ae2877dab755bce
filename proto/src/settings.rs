//! Keys of `Registration.settings` by which a participant tells operators where it and its database run. All are optional.

/// The database's server, as `host:port`. Several hosts are separated by commas.
pub const DATABASE_HOST: &str = "database_host";

/// The participant's process, as `host/pid`. A participant that sends this setting must send `Draining` before a
/// planned shutdown. Otherwise operators are told that its process has vanished.
pub const PROCESS: &str = "process";

/// Present if the participant is a gateway.
pub const GATEWAY: &str = "gateway";
