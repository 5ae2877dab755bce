//! What Pactum's own programs need of the SDK, such as the gateway. None of it is part of the interface.

#[cfg(feature = "mysql")]
pub use crate::mysql::locks::takes_shared_lock;
#[cfg(feature = "mysql")]
pub use crate::mysql::sql::{ServerError, is_down, sqlstate};
pub use crate::postgres::recovery::evidence;
pub use crate::postgres::snapshot::list_prepared;
#[cfg(feature = "proxy")]
pub use crate::postgres::tenants::servers::Servers;
#[cfg(all(feature = "proxy", feature = "mysql"))]
pub use crate::proxy::mysql::{Answer, ClientSession, Work, XaSession};
#[cfg(feature = "proxy")]
pub use crate::proxy::postgres::{Position, ProxiedBranch, ProxiedResource, Returned};
#[cfg(feature = "proxy")]
pub use crate::proxy::{AnyProxied, Enlistment, JoinError, Joining};
pub use crate::snapshot::source::{AnyView, Source, Viewer, next_view};
