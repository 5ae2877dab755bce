//! One connection to a coordinator, over the network or inside this process. Applications and participants both use it.

pub(crate) mod ask_any;
pub(crate) mod connector;
pub(crate) mod endpoint;
pub(crate) mod here;
pub(crate) mod members;
pub(crate) mod patience;
