//! A transaction aborts while its client works.

use pactum_test_kit::Sql as _;
use pactum_test_kit::mysql::MysqlKind;
use pactum_test_kit::wait::until;

use super::{COMMITTED, MysqlServer, Options, Stand, commit, on_each};
use crate::stand::NONE;

#[tokio::test]
async fn an_idle_branch_loses_its_locks_and_its_client_gets_the_reason_until_it_rolls_back() {
    on_each(async |stand| {
        let (mut orders, mut stock) = stand.open(1).await;
        stock.run("SAVEPOINT pactum_1").await;
        orders.run("ROLLBACK").await;
        assert_eq!(stand.items().await, NONE);

        let insert = sqlx::query("INSERT INTO items VALUES (?)").bind(2);
        assert!(insert.execute(&mut stock.0).await.unwrap_err().to_string().contains("has aborted"));
        stock.run("ROLLBACK TO SAVEPOINT pactum_1").await;
        for sql in
            ["INSERT INTO items VALUES (2)", "COMMIT", "SELECT pactum.turn()", "SELECT pactum.commit()"]
        {
            stock.fails(sql, &["1402 40000", "has aborted"]).await;
        }
        stock.call("roll_back()").await;
        stock.commit_item(3).await;
        assert_eq!(stand.items().await, [vec![], vec![3]]);
    })
    .await;
}

#[tokio::test]
async fn a_waiting_statement_ends_with_its_transaction_or_with_its_client() {
    on_each(async |stand| {
        let mut holder = stand.stock().await;
        holder.run("BEGIN; INSERT INTO items VALUES (9)").await;
        for client_leaves in [false, true] {
            let (mut orders, mut stock) = stand.open(1).await;
            let waiting = tokio::spawn(async move {
                stock.fails("INSERT INTO items VALUES (9)", &["1402", "has aborted"]).await;
                stock.call("roll_back()").await;
            });
            stand.running("INSERT", 1).await;
            if client_leaves {
                waiting.abort();
            } else {
                orders.run("ROLLBACK").await;
                waiting.await.unwrap();
            }
            let unlocked =
                async || stand.direct.try_run("SELECT id FROM items WHERE id = 1 FOR UPDATE NOWAIT").await;
            until("the end of the branch's lock", unlocked).await;
        }
    })
    .await;
}

/// After a deadlock the server says that no transaction is open, so a driver may skip its COMMIT.
#[tokio::test]
async fn nothing_commits_after_a_deadlock_that_the_client_ignores() {
    on_each(async |stand| {
        let (mut orders, mut stock) = stand.open(1).await;
        // The server rolls back the transaction that has changed fewer rows.
        let mut plain = stand.stock().await;
        plain.run("BEGIN; INSERT INTO items VALUES (11), (12), (13), (14), (15), (16), (17), (18)").await;
        let plain = tokio::spawn(async move { plain.run("INSERT INTO items VALUES (1); ROLLBACK").await });
        stand.running("INSERT", 1).await;
        stock.fails("INSERT INTO items VALUES (11)", &["1213"]).await;
        plain.await.unwrap();

        let _ignored = stock.ask("INSERT INTO items VALUES (2)").await;
        let branch = stock.call("finish('')").await;
        stock.fails("SELECT pactum.commit()", &["has aborted"]).await;
        assert_ne!(commit(&mut orders, &branch).await, COMMITTED);
        assert_eq!(stand.items().await, NONE);
        assert_eq!(stand.direct.value::<i64>("SELECT COUNT(*) FROM pactum_marker WHERE committed").await, 0);
        stock.commit_item(3).await;
    })
    .await;
}

#[tokio::test]
async fn a_failed_statement_keeps_its_own_error_and_leaves_the_rest_of_the_branch() {
    on_each(async |stand| {
        let (mut orders, mut stock) = stand.open(1).await;
        stock.fails("INSERT INTO items VALUES (2), (1)", &["1062 23000 Duplicate"]).await;
        assert_eq!(commit(&mut orders, &stock.prepare().await).await, COMMITTED);
        assert_eq!(stand.items().await, [[1], [1]]);
    })
    .await;
}

/// A prepared branch has no session, so the server does not tell whose locks it has.
#[tokio::test]
async fn a_deadlock_across_databases_is_ended_also_if_a_branch_is_prepared() {
    on_each(async |stand| {
        for (id, is_prepared) in [(1, false), (3, true)] {
            let (mut older, mut its_stock) = stand.open(id).await;
            let prepared = if is_prepared { Some(its_stock.prepare().await) } else { None };
            let (mut younger, mut stock) = stand.open(id + 1).await;

            let (in_stock, in_orders) = (format!("INSERT INTO items VALUES ({id})"), older.insert(id + 1));
            tokio::join!(stock.fails(&in_stock, &["1213 40001", "deadlock"]), in_orders);
            younger.run("ROLLBACK").await;
            let branch = if let Some(branch) = prepared { branch } else { its_stock.prepare().await };
            assert_eq!(commit(&mut older, &branch).await, COMMITTED);
        }
        assert_eq!(stand.items().await, [vec![1, 2, 3, 4], vec![1, 3]]);
    })
    .await;
}

#[tokio::test]
async fn a_session_that_would_keep_its_prepared_branch_votes_no() {
    on_each(async |stand| {
        if stand.kind == MysqlKind::MySql {
            stand.direct.run(&format!("GRANT SESSION_VARIABLES_ADMIN ON *.* TO {}", stand.name)).await;
            let ((mut orders, enter), mut stock) = (stand.root(1).await, stand.stock().await);
            stock.run("SET SESSION xa_detach_on_prepare = OFF").await;
            stock.call(&enter).await;
            stock.insert(1).await;
            let branch = stock.call("finish('')").await;
            stock.fails("SELECT pactum.commit()", &["1402"]).await;
            assert_ne!(commit(&mut orders, &branch).await, COMMITTED);
            assert_eq!(stand.items().await, NONE);
        }
    })
    .await;
}

/// A read-only MariaDB also refuses the rollback, and the marker by which the gateway would make sure of the abort.
#[tokio::test]
async fn a_server_that_has_become_read_only_is_the_reason_of_the_abort() {
    for kind in MysqlKind::under_test() {
        let server = MysqlServer::start(kind).unwrap();
        let stand = Stand::on(&server, Options::default()).await;
        let ((mut orders, enter), mut stock) = (stand.root(1).await, stand.stock().await);
        stock.call(&enter).await;
        stock.insert(1).await;
        let branch = stock.call("finish('')").await;
        stand.direct.run("SET GLOBAL read_only = ON").await;

        stock.fails("SELECT pactum.commit()", &["1402", "1290"]).await;
        assert_ne!(commit(&mut orders, &branch).await, COMMITTED);
        stand.direct.run("SET GLOBAL read_only = OFF").await;
        assert_eq!(stand.items().await, NONE);
    }
}
