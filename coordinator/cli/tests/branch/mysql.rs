//! `pactum branch` at MySQL and MariaDB, with the log in PostgreSQL.

use std::time::Duration;

use pactum::resource::{BeginOptions, BranchContext, Prepared};
use pactum::{MysqlResource, Resource as _};
use pactum_core::id::PreparedName;
use pactum_core::vote::Evidence;
use pactum_postgres_server::{MysqlKind, MysqlServer};
use sqlx::MySqlPool;

use super::scene::Scene;
use crate::support::{find, run, until};

/// Prepares a branch that writes `entry`, in a process that then ends.
fn prepare(scene: &Scene, url: &str, name: &PreparedName, entry: i64) -> Evidence {
    scene.wait(async {
        let pool = MySqlPool::connect(url).await.unwrap();
        let resource = MysqlResource::new("shop", pool.clone()).unwrap();
        let deadline = std::time::Instant::now() + Duration::from_mins(1);
        let branch = BranchContext { name: name.clone(), deadline };
        let mut work = pactum::testing::begin_mysql(&resource, &branch, BeginOptions::new()).await.unwrap();
        sqlx::query("INSERT INTO entries VALUES (?)").bind(entry).execute(&mut *work).await.unwrap();
        work.enlist().await.unwrap();
        let vote = resource.prepare(&branch, None).await;
        let Ok(Prepared::Yes(evidence)) = vote else { panic!("{vote:?}") };
        drop(resource);
        pool.close().await;
        evidence
    })
}

fn entries(scene: &Scene, url: &str) -> Vec<i64> {
    scene.wait(async {
        let pool = MySqlPool::connect(url).await.unwrap();
        sqlx::query_scalar("SELECT id FROM entries ORDER BY id").fetch_all(&pool).await.unwrap()
    })
}

fn execute(scene: &Scene, url: &str, sql: &'static str) {
    scene.wait(async {
        let pool = MySqlPool::connect(url).await.unwrap();
        sqlx::raw_sql(sql).execute(&pool).await.unwrap();
    });
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs MariaDB: tests/run all")]
fn branches_are_listed_and_ended_as_the_log_says() {
    for kind in MysqlKind::under_test() {
        let scene = Scene::new();
        let server = MysqlServer::start(kind).unwrap();
        let url = server.url("shop");
        let pactum = |args: &[&str]| {
            let (verb, rest) = args.split_first().unwrap();
            run(&[&["branch", verb, "--database", &url, "--log", &scene.log_url], rest].concat())
        };
        pactum(&["list"]).exits(6).says("no marker tables");
        execute(&scene, &url, "CREATE TABLE entries (id BIGINT PRIMARY KEY)");
        execute(&scene, &url, MysqlResource::install_sql());

        let [committed, aborted, undecided, overruled] = [(); 4].map(|()| scene.name());
        let evidence = prepare(&scene, &url, &committed, 1);
        scene.decide_commit_of(&committed, evidence);
        prepare(&scene, &url, &aborted, 2);
        scene.decide_abort(&aborted);
        prepare(&scene, &url, &undecided, 3);
        scene.owner_ends();

        let listed = pactum(&["list", "-o", "json"]).exits(0);
        let listed = listed.json();
        let says =
            |name: &PreparedName| &find(&listed["branches"], "name", &name.to_string())["finish"]["does"];
        assert_eq!(
            [says(&committed), says(&aborted), says(&undecided)],
            ["commit", "roll-back", "close-then-roll-back"],
            "{kind}"
        );
        pactum(&["list"]).prints("TRANSACTION");

        let finish = ["finish", "--all", "--yes", "--reason", "no coordinator left"];
        // MariaDB may need a moment to let go of the branches of a process that has ended.
        until("all branches are ended", || pactum(&finish).status.success());
        assert_eq!(entries(&scene, &url), [1], "{kind}");

        prepare(&scene, &url, &overruled, 4);
        let id = overruled.to_string();
        let cluster = overruled.cluster.to_string();
        let database = ["branch", "finish", &id, "--database", &url, "--cluster", &cluster];
        let lost = ["--overrule", "commit", "--log-lost", "--yes", "--reason", "the log burnt down"];
        let overrule = || Some(run(&[&database[..], &lost].concat())).filter(|done| done.status.success());
        until("the branch is overruled", overrule).says("pactum_overruled, row");
        assert_eq!(entries(&scene, &url), [1, 4], "{kind}");
    }
}

#[test]
fn a_password_is_never_shown() {
    let refused =
        run(&["branch", "list", "--database", "mysql://me:secret@127.0.0.1:1/shop", "--timeout", "2s"]);
    refused.omits("secret").exits(4).says("mysql://me@127.0.0.1:1/shop");
    // An unescaped character ends the password before the parser sees its end.
    for url in [
        "mysql://me:secret@[:1/shop",
        "mysql://me:1/secret@127.0.0.1/shop",
        "mysql://me:1?secret@127.0.0.1/shop",
    ] {
        run(&["branch", "list", "--database", url]).exits(2).omits("secret");
    }
}

/// At a user's first login without TLS, MySQL demands the password encrypted by RSA.
#[test]
#[ignore = "tests/full mysql"]
fn branches_are_listed_without_tls() {
    let (scene, server) = (Scene::new(), MysqlServer::start(MysqlKind::MySql).unwrap());
    execute(&scene, &server.url("shop"), MysqlResource::install_sql());
    execute(&scene, &server.url("shop"), "CREATE USER me IDENTIFIED BY 'secret'; GRANT ALL ON *.* TO me");
    let url = format!("mysql://me:secret@127.0.0.1:{}/shop?ssl-mode=disabled", server.port());
    run(&["branch", "list", "--database", &url, "--log", &scene.log_url]).exits(0);
}
