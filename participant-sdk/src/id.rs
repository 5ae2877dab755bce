//! The ids and names of transactions, branches, resources and clusters.

pub use pactum_core::id::{
    Branch, BranchId, Cluster, Gid, Incarnation, InstanceId, ResourceName, TransactionId,
};
