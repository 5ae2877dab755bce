//! The ceiling: rows like those of a coordinator, written to the same table with the same indexes by the same driver,
//! and nothing else.

use pactum::BoxError;
use pactum_terminal::Failure;
use sqlx::PgConnection;
use uuid::Uuid;

use super::worker::Worker;
use crate::harness::place::connect;
use crate::harness::wire::RowsWork;
use crate::participant::bank::Transfers;

/// Without fence, floor, handling of conflicts, and answers. A decision log needs these, and they count as Pactum's
/// cost.
const INSERT: &str = "\
INSERT INTO pactum.decisions (gid, incarnation, number, decision, branches, details)
SELECT * FROM unnest($1::uuid[], $2::uuid[], $3::int8[], $4::text[], $5::text[], $6::text[])";

/// Writers, each with a connection.
pub(crate) async fn workers(work: &RowsWork, connections: usize) -> Result<Vec<Rows>, Failure> {
    let mut workers = Vec::with_capacity(connections);
    for _ in 0..connections {
        workers.push(Rows {
            connection: connect(&work.url).await?,
            incarnation: Uuid::new_v4(),
            number: 0,
            work: work.clone(),
        });
    }
    Ok(workers)
}

/// A writer with its connection.
pub(crate) struct Rows {
    connection: PgConnection,
    incarnation: Uuid,
    number: i64,
    work: RowsWork,
}

impl Worker for Rows {
    async fn once(&mut self, _: Transfers) -> Result<u64, BoxError> {
        let RowsWork { batch, branches, details, .. } = &self.work;
        let first = self.number + 1;
        let numbers: Vec<i64> = (first..).take(*batch).collect();
        self.number = numbers.last().copied().unwrap_or(self.number);
        // Created in this order, they also sort in this order.
        let gids: Vec<Uuid> = numbers.iter().map(|_| Uuid::now_v7()).collect();
        let written = sqlx::query(INSERT)
            .bind(gids)
            .bind(vec![self.incarnation; *batch])
            .bind(numbers)
            .bind(vec!["commit"; *batch])
            .bind(vec![branches.as_str(); *batch])
            .bind(vec![details.as_str(); *batch])
            .execute(&mut self.connection)
            .await?;
        Ok(written.rows_affected())
    }
}
