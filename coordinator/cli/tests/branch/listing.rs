//! What `branch list` shows about a branch besides the decision.

use super::gid;
use super::scene::Scene;
use crate::support::{find, until};

#[test]
fn the_list_shows_who_waits_and_what_is_locked() {
    let scene = Scene::new();
    scene.prepared(1);
    scene.owner_ends();
    std::thread::scope(|threads| {
        let update = "SET application_name = 'cashier'; UPDATE account SET balance = 0 WHERE id = 1";
        let waiter = threads.spawn(|| scene.server.psql("bank", update));
        let row = until("a session waits", || {
            let row = scene.list().remove(0);
            (!row["blocks"].as_array().unwrap().is_empty()).then_some(row)
        });
        let blocked = &row["blocks"][0];
        assert_eq!([&blocked["application"], &blocked["user"]], ["cashier", "postgres"]);
        assert!(blocked["directly"].as_bool().unwrap() && blocked["pid"].as_i64().unwrap() > 0);
        assert!(!row.to_string().contains("balance"), "no statement is shown: {row}");
        find(&row["locks"], "relation", "public.account");
        assert_eq!(row["owner"], "postgres");
        assert!(row["xid_age"].as_i64().unwrap() >= 0);
        scene.pactum(&["list"]).prints("cashier");
        scene.finish(&["--all"]).exits(0);
        waiter.join().unwrap().unwrap();
    });
}

/// This happens when credentials are rotated and the old login is dropped.
#[test]
fn a_branch_whose_role_was_dropped_is_listed_and_ended() {
    let scene = Scene::new();
    let name = scene.name();
    scene.sql("CREATE ROLE former SUPERUSER");
    let sql = format!(
        "BEGIN; SET LOCAL ROLE former; \
         UPDATE account SET balance = balance - 10 WHERE id = 1; PREPARE TRANSACTION '{name}'"
    );
    scene.sql(&sql);
    let owner = |list: &[serde_json::Value]| list[0]["owner"].clone();
    assert_eq!(owner(&scene.list()), "former");
    scene.sql("DROP ROLE former");
    assert!(owner(&scene.list()).is_null());
    scene.pactum(&["list"]).exits(0).prints("(dropped role)");
    scene.decide_commit(&name);
    scene.finish(&[&gid(&name)]).exits(0);
    assert_eq!(scene.balance(1), 90);
}

#[test]
fn a_role_ends_the_branches_of_another_only_as_its_member() {
    let mut scene = Scene::new();
    let name = scene.name();
    let roles =
        "CREATE ROLE service; GRANT ALL ON account TO service; CREATE ROLE helper LOGIN PASSWORD 'helps'";
    scene.sql(roles);
    let sql = format!(
        "BEGIN; SET LOCAL ROLE service; \
         UPDATE account SET balance = balance - 10 WHERE id = 1; PREPARE TRANSACTION '{name}'"
    );
    scene.sql(&sql);
    scene.decide_commit(&name);
    scene.bank_url = format!("postgres://helper:helps@127.0.0.1:{}/bank", scene.server.port());

    scene.finish(&[&gid(&name)]).exits(1).says("belongs to the role service");
    assert!(scene.is_prepared(&name));

    scene.sql("GRANT service TO helper");
    scene.finish(&[&gid(&name)]).exits(0);
    assert_eq!(scene.balance(1), 90);
}
