//! How a branch begins and commits.

use pactum_gateway::Options;
use pactum_test_kit::mysql::{self, MysqlKind};
use pactum_test_kit::wait::until;
use pactum_test_kit::{Cut, Proxy, Sql as _, assert_fails};
use sqlx::{Connection as _, MySqlConnection};

use super::{COMMITTED, Session, Stand, commit, on_each, start};
use crate::client::Client;
use crate::stand::NONE;

#[tokio::test]
async fn a_branch_commits_with_postgres_as_a_joined_one_and_as_the_root() {
    on_each(async |stand| {
        let (mut orders, mut stock) = stand.open(1).await;
        let branch = stock.prepare().await;
        assert_eq!(
            stock.run("SELECT COUNT(*) FROM items").await,
            "0",
            "the session is free, and sees no prepared row"
        );
        assert_eq!(commit(&mut orders, &branch).await, COMMITTED);

        let context = stock.call("enter('name=refund')").await;
        stock.insert(2).await;
        orders.run("BEGIN").await;
        orders.run(&format!("SELECT pactum.enter('context={context}')")).await;
        orders.insert(2).await;
        let branch = orders.run("SELECT pactum.finish('')").await;
        orders.run("COMMIT").await;
        assert_eq!(stock.call("turn()").await, "ok");
        let receipt = stock.call(&format!("finish('{branch}')")).await;
        assert_eq!(stock.call("commit()").await, "committed");
        assert_eq!(stock.call(&format!("outcome('{receipt}')")).await, "committed");
        assert_eq!(stand.items().await, [[1, 2], [1, 2]]);
        assert_eq!(stand.gateway.violations(), 0);
    })
    .await;
}

#[tokio::test]
async fn a_prepared_branch_aborts_with_its_root_and_one_that_is_rolled_back_does_not_count() {
    on_each(async |stand| {
        let (mut orders, mut stock) = stand.open(1).await;
        stock.prepare().await;
        orders.run("ROLLBACK").await;
        assert_eq!(stand.items().await, NONE);

        let (mut orders, enter) = stand.root(2).await;
        for id in [1, 2] {
            assert_eq!(stock.call("roll_back()").await, "ok");
            stock.call(&enter).await;
            stock.insert(id).await;
        }
        assert_eq!(commit(&mut orders, &stock.prepare().await).await, COMMITTED);
        assert_eq!(stand.items().await, [[2], [2]]);
    })
    .await;
}

#[tokio::test]
async fn the_server_refuses_every_other_end_of_a_branch() {
    on_each(async |stand| {
        stand.direct.run("CREATE PROCEDURE sneak() BEGIN COMMIT; END").await;
        let ((mut orders, enter), mut stock) = (stand.root(1).await, stand.stock().await);
        stock.run("SET autocommit = 0").await;
        stock.call(&enter).await;
        stock.insert(1).await;
        for end in [
            "COMMIT",
            "ROLLBACK",
            "BEGIN",
            "DO 1; COMMIT",
            "CALL sneak()",
            "SET autocommit = 1",
            "CREATE TABLE more (id INT)",
            "LOCK TABLES items WRITE",
        ] {
            stock.fails(end, &["1399"]).await;
        }
        stock.fails("SELECT pactum.commit()", &["25000", "pactum.finish"]).await;
        stock.fails("SELECT pactum.enter('')", &["25001", "already"]).await;
        orders.run("ROLLBACK").await;
        assert_eq!(stand.items().await, NONE);
    })
    .await;
}

#[tokio::test]
async fn earlier_work_is_neither_committed_nor_taken_into_a_branch() {
    on_each(async |stand| {
        let ((mut orders, enter), mut stock) = (stand.root(1).await, stand.stock().await);
        stock.run("SET autocommit = 0").await;
        for call in ["enter('')", &enter] {
            stock.insert(1).await;
            stock.fails(&format!("SELECT pactum.{call}"), &["1400 25001", "Declare it global"]).await;
            stock.fails("COMMIT", &["1400"]).await;
            stock.call("roll_back()").await;
        }
        assert_eq!(commit(&mut orders, "").await, COMMITTED);
        assert_eq!(stand.items().await, [vec![1], vec![]]);
    })
    .await;
}

#[tokio::test]
async fn the_session_keeps_its_settings_and_user_locks_however_its_branch_ends() {
    on_each(async |stand| {
        let mut stock = stand.stock().await;
        stock.run("SET SESSION innodb_lock_wait_timeout = 4000, wait_timeout = 5000; DO GET_LOCK(DATABASE(), 0)").await;
        let state = "SELECT CONCAT_WS(' ', @@innodb_lock_wait_timeout, @@wait_timeout, @@lock_wait_timeout, @@autocommit, \
                     IS_USED_LOCK(DATABASE()))";
        let before = stock.run(state).await;
        stock.commit_item(1).await;
        assert_eq!(stock.run(state).await, before);
        stock.call("enter('')").await;
        assert_ne!(stock.run(state).await, before, "a branch has time limits");
        stock.call("roll_back()").await;
        assert_eq!(stock.run(state).await, before);
    })
    .await;
}

#[tokio::test]
async fn set_transaction_holds_for_one_branch_and_a_reader_is_not_prepared() {
    on_each(async |stand| {
        let mut stock = stand.stock().await;
        for (id, level, seen) in
            [(1, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED", "1"), (2, "DO 0", "0")]
        {
            stock.run(level).await;
            stock.call("enter('')").await;
            stand.direct.run(&format!("INSERT INTO items VALUES (-{id})")).await;
            let count = format!("SELECT COUNT(*) FROM items WHERE id IN ({id}, -{id})");
            assert_eq!(stock.run(&count).await, "1", "entering takes no snapshot");
            stand.direct.run(&format!("INSERT INTO items VALUES ({id})")).await;
            assert_eq!(stock.run(&format!("{count} AND id > 0")).await, seen);
            stock.call("finish('')").await;
            stock.call("commit()").await;
        }

        let (mut orders, enter) = stand.root(3).await;
        stock.run("SET TRANSACTION READ ONLY").await;
        stock.call(&enter).await;
        stock.fails("INSERT INTO items VALUES (3)", &["1792"]).await;
        assert_eq!(commit(&mut orders, &stock.prepare().await).await, COMMITTED);
        assert_eq!(stand.direct.value::<i64>("SELECT COUNT(*) FROM pactum_marker").await, 0);
        stock.commit_item(4).await;
    })
    .await;
}

/// [M11]
#[tokio::test]
async fn mariadb_refuses_the_shared_lock_of_a_statement_that_was_prepared_before_the_branch() {
    on_each(async |stand| {
        let (mut stock, share) =
            (stand.stock().await, "SELECT id FROM items WHERE id = ? LOCK IN SHARE MODE");
        sqlx::query(share).bind(1).execute(&mut stock.0).await.unwrap();
        stock.commit_item(1).await;

        stock.call("enter('')").await;
        sqlx::query(share).bind(1).execute(&mut stock.0).await.unwrap();
        stock.insert(2).await;
        stock.call("finish('')").await;
        if stand.kind == MysqlKind::MariaDb {
            stock.fails("SELECT pactum.commit()", &["use FOR UPDATE"]).await;
        } else {
            stock.call("commit()").await;
        }
        stock.commit_item(3).await;
        assert_eq!(stand.items().await[1].contains(&2), stand.kind == MysqlKind::MySql);
    })
    .await;
}

#[tokio::test]
async fn a_second_branch_in_one_database_is_refused_beside_an_open_and_a_prepared_one() {
    on_each(async |stand| {
        let ((mut orders, enter), mut first, mut second) =
            (stand.root(1).await, stand.stock().await, stand.stock().await);
        first.call(&enter).await;
        first.insert(1).await;
        let mut is_refused = async || {
            second.fails(&format!("SELECT pactum.{enter}"), &["25002", "split"]).await;
            second.fails("INSERT INTO items VALUES (2)", &["25002"]).await;
            second.call("roll_back()").await;
        };
        is_refused().await;
        let branch = first.prepare().await;
        is_refused().await;
        assert_eq!(commit(&mut orders, &branch).await, COMMITTED);
        assert_eq!(stand.items().await, [[1], [1]]);
    })
    .await;
}

#[tokio::test]
async fn a_savepoint_by_hand_cannot_undo_half_of_the_work() {
    on_each(async |stand| {
        for (name, is_shared) in [("`Mine`", false), ("pactum_1", true)] {
            let (mut orders, mut stock) = stand.open(1).await;
            stock.run(&format!("SAVEPOINT {name}")).await;
            stock.call("turn()").await;
            stock.run(&format!("ROLLBACK TO SAVEPOINT {}", name.to_uppercase())).await;
            let branch = stock.call("finish('')").await;
            if is_shared {
                stock.call("commit()").await;
            } else {
                stock.fails("SELECT pactum.commit()", &["1402 40000", "savepoint"]).await;
            }
            assert_eq!(commit(&mut orders, &branch).await == COMMITTED, is_shared);
            assert_eq!(stand.items().await == NONE, !is_shared);
        }
    })
    .await;
}

#[tokio::test]
async fn a_login_that_may_not_write_the_marker_is_told_the_cure() {
    on_each(async |stand| {
        let name = &stand.name;
        stand.direct.run(&format!("REVOKE ALL ON {name}.* FROM {name}; GRANT ALL ON items TO {name}")).await;
        let (mut orders, mut stock) = stand.open(1).await;
        let branch = stock.call("finish('')").await;
        stock.fails("SELECT pactum.commit()", &["1402", "INSERT on pactum_marker"]).await;
        assert_ne!(commit(&mut orders, &branch).await, COMMITTED);
        assert_eq!(stand.items().await, NONE);

        let rights =
            format!("GRANT INSERT ON pactum_marker TO {name}; GRANT SELECT ON pactum_marker_floor TO {name}");
        stand.direct.run(&rights).await;
        stock.commit_item(2).await;
    })
    .await;
}

#[tokio::test]
async fn what_mysql_does_not_have_is_refused_clearly() {
    on_each(async |stand| {
        let mut stock = stand.stock().await;
        for call in ["begin()", "join('x')", "include('x')", "snapshot('stock')"] {
            stock.fails(&format!("SELECT pactum.{call}"), &["0A000", "Their calls are"]).await;
        }
        stock.fails("SELECT pactum_participant.publish('a', 'b', 'c')", &["pactum_participant"]).await;
        let strict = format!("{}_strict", stand.url_at(stand.port));
        assert_fails(MySqlConnection::connect(&strict).await, "_strict");
        let refusal = Client::log_in(stand.postgres_port, "app", "stock").await.err().unwrap();
        assert!(refusal.contains("stock is MySQL"), "{refusal}");

        let (mut orders, _) = stand.root(1).await;
        assert_eq!(orders.ask("SELECT pactum.roll_back()").await[0], "E 25000");
        orders.run("ROLLBACK").await;
        assert_eq!(orders.ask("SELECT pactum.snapshot('orders,stock')").await[0], "E 0A000");
    })
    .await;
}

#[tokio::test]
async fn text_in_a_call_stays_text() {
    on_each(async |stand| {
        let mut stock = stand.stock().await;
        stock.commit_item(1).await;
        for text in [r"''); DELETE FROM items; --", r"\'); DELETE FROM items; -- ", "é\u{0}`"] {
            stock.call("enter('')").await;
            stock.fails(&format!("SELECT pactum.finish('{text}')"), &[]).await;
            assert_eq!(stock.run("SELECT COUNT(*) FROM items").await, "1");
            stock.call("roll_back()").await;
        }
    })
    .await;
}

#[tokio::test]
async fn another_gateway_ends_the_branches_of_a_dead_one_whose_sessions_had_had_branches() {
    on_each(async |stand| {
        let mut stock = stand.stock().await;
        stock.commit_item(1).await;
        let (_orders, enter) = stand.root(2).await;
        stock.call(&enter).await;
        stock.insert(2).await;
        stock.prepare().await;
        let owners = "SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED; SELECT MIN(owner) FROM pactum_marker";
        assert_ne!(stock.run(owners).await, "0", "0 would count as attached for ever");

        let (gateway, _, port) = start(&stand.shop, &stand.url, Options::default()).await;
        let stand = Stand { gateway, port, ..{ stand } };
        assert_eq!(stand.items().await, [vec![], vec![1]]);
    })
    .await;
}

#[tokio::test]
async fn a_prepare_or_a_commit_whose_answer_is_lost_leaves_no_half() {
    for kind in MysqlKind::under_test() {
        let (server, proxy) = (mysql::shared(kind), Proxy::start(mysql::shared(kind).port()).await);
        let stand =
            Stand::through(server, Options::default(), |url| proxy.url(url) + "?ssl-mode=disabled").await;
        for cut in [Cut::Before, Cut::During, Cut::Answer] {
            let (mut orders, mut stock) = stand.open(1).await;
            let branch = stock.call("finish('')").await;
            proxy.arm(cut, "RELEASE SAVEPOINT pactum_guard");
            stock.fails("SELECT pactum.commit()", &["1402"]).await;
            assert_ne!(commit(&mut orders, &branch).await, COMMITTED);
            assert_eq!(stand.items().await, NONE);
        }
        for (id, cut) in [(1, Cut::Before), (2, Cut::During), (3, Cut::Answer)] {
            let (mut orders, mut stock) = stand.open(id).await;
            let branch = stock.prepare().await;
            proxy.arm(cut, "XA COMMIT");
            orders.run(&format!("SELECT pactum.finish('{branch}')")).await;
            orders.run("COMMIT").await;
        }
        assert_eq!(stand.items().await, [[1, 2, 3], [1, 2, 3]]);
        assert_eq!(proxy.faults(), 6);
    }
}

#[tokio::test]
async fn a_stop_closes_a_session_when_it_is_idle_or_checked_and_not_in_a_transaction() {
    let options = || {
        let mut options = Options::default();
        options.drain = std::time::Duration::from_hours(1);
        options
    };
    for kind in MysqlKind::under_test() {
        let stand = Stand::on(mysql::shared(kind), options()).await;
        let (mut plain, mut checked) = (stand.stock().await, stand.stock().await);
        plain.run("BEGIN; INSERT INTO items VALUES (1)").await;
        let (url, Stand { gateway, direct, .. }) = (stand.url_at(stand.port), stand);
        let stopping = tokio::spawn(gateway.stop());
        until("the end of the listener", async || MySqlConnection::connect(&url).await.map(Session).err())
            .await;

        until("the end of the checked session", async || checked.0.ping().await.err()).await;
        plain.0.ping().await.unwrap();
        plain.run("COMMIT").await;
        assert!(plain.0.ping().await.is_err());
        stopping.await.unwrap();
        assert_eq!(direct.column::<i32>("SELECT id FROM items").await, [1]);
    }
}
