//! Reads the locks of prepared transactions, for the SDK and for the operators' tools.

/// Two tables for a `WITH` clause. `locks` is one reading of `pg_locks`. `held` has the locks of the prepared transactions
/// whose xids are in the text array `$1`, each with the column `xid`.
///
/// A prepared transaction has no process. All its locks have the same virtual transaction as the lock on its own xid. A join
/// would find them too, but the planner expects few locks, and would read all of them once for each transaction.
#[macro_export]
macro_rules! prepared_locks {
    () => {
        "locks AS MATERIALIZED (SELECT * FROM pg_catalog.pg_locks),
         held AS MATERIALIZED (
             SELECT * FROM (
                 SELECT *, max(transactionid::text) FILTER (WHERE transactionid::text IN (SELECT unnest($1::text[])))
                               OVER (PARTITION BY virtualtransaction) AS xid
                   FROM locks WHERE pid IS NULL AND granted) AS prepared
              WHERE xid IS NOT NULL) "
    };
}
