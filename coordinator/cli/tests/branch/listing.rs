//! What `branch list` shows about a branch besides the decision.

use super::gid;
use super::scene::Scene;
use crate::support::{assert_exit, stderr, stdout, until};

#[test]
fn the_list_shows_who_waits_and_what_is_locked() {
    let scene = Scene::new();
    let name = scene.name();
    scene.prepare(&name, 1);
    scene.owner_ends();
    std::thread::scope(|threads| {
        let update = "SET application_name = 'cashier'; UPDATE account SET balance = 0 WHERE id = 1";
        let waiter = threads.spawn(|| scene.server.psql("bank", update));
        let row = until("a session waits", || {
            let row = scene.list().remove(0);
            (!row["blocks"].as_array().unwrap().is_empty()).then_some(row)
        });
        let blocked = &row["blocks"][0];
        assert_eq!(
            (blocked["application"].as_str(), blocked["user"].as_str()),
            (Some("cashier"), Some("postgres"))
        );
        assert!(blocked["directly"].as_bool().unwrap() && blocked["pid"].as_i64().unwrap() > 0);
        assert!(!row.to_string().contains("balance"), "no statement is shown: {row}");
        let locked: Vec<_> =
            row["locks"].as_array().unwrap().iter().map(|lock| lock["relation"].as_str().unwrap()).collect();
        assert!(locked.contains(&"public.account"), "{locked:?}");
        assert_eq!(row["owner"], "postgres");
        assert!(row["xid_age"].as_i64().unwrap() >= 0);
        let table = scene.pactum(&["list"]);
        assert!(stdout(&table).contains("cashier"), "{}", stdout(&table));
        assert_exit(&scene.finish(&["--all"]), 0);
        waiter.join().unwrap().unwrap();
    });
}

/// This happens when credentials are rotated and the old login is dropped.
#[test]
fn a_branch_whose_role_was_dropped_is_listed_and_ended() {
    let scene = Scene::new();
    let name = scene.name();
    scene.server.psql("bank", "CREATE ROLE former SUPERUSER").unwrap();
    let sql = format!(
        "BEGIN; SET LOCAL ROLE former; \
         UPDATE account SET balance = balance - 10 WHERE id = 1; PREPARE TRANSACTION '{name}'"
    );
    scene.server.psql("bank", &sql).unwrap();
    let owner = |list: &[serde_json::Value]| list[0]["owner"].clone();
    assert_eq!(owner(&scene.list()), "former");
    scene.server.psql("bank", "DROP ROLE former").unwrap();
    assert!(owner(&scene.list()).is_null());
    let output = scene.pactum(&["list"]);
    assert_exit(&output, 0);
    assert!(stdout(&output).contains("(dropped role)"), "{}", stdout(&output));
    scene.decide_commit(&name);
    assert_exit(&scene.finish(&[&gid(&name)]), 0);
    assert_eq!(scene.balance(1), 90);
}

#[test]
fn a_role_ends_the_branches_of_another_only_as_its_member() {
    let mut scene = Scene::new();
    let name = scene.name();
    let roles =
        "CREATE ROLE service; GRANT ALL ON account TO service; CREATE ROLE helper LOGIN PASSWORD 'helps'";
    scene.server.psql("bank", roles).unwrap();
    let sql = format!(
        "BEGIN; SET LOCAL ROLE service; \
         UPDATE account SET balance = balance - 10 WHERE id = 1; PREPARE TRANSACTION '{name}'"
    );
    scene.server.psql("bank", &sql).unwrap();
    scene.decide_commit(&name);
    scene.bank_url = format!("postgres://helper:helps@127.0.0.1:{}/bank", scene.server.port());

    let refused = scene.finish(&[&gid(&name)]);
    assert_exit(&refused, 1);
    assert!(stderr(&refused).contains("belongs to the role service"), "{}", stderr(&refused));
    assert!(scene.is_prepared(&name));

    scene.server.psql("bank", "GRANT service TO helper").unwrap();
    assert_exit(&scene.finish(&[&gid(&name)]), 0);
    assert_eq!(scene.balance(1), 90);
}
