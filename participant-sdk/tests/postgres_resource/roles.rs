//! Branches whose work ran as another role, or whose login was replaced.

use std::sync::Arc;

use pactum::resource::{BeginOptions, NoVote};
use pactum::{PostgresResource, Resource};
use pactum_core::coordinator::RegisterAnswer;
use pactum_test_kit::{Psql as _, Sql as _, assert_fails};
use sqlx::AssertSqlSafe;

use crate::postgres_resource::bank::{
    ABORTED, Bank, COMMITTED, operation, pool, resource, server, write, yes,
};

/// Creates a role that may use the ledger. Its name needs quotes.
async fn role(bank: &Bank, kind: &str) -> String {
    let name = format!("\"{kind} {:08x}\"", rand::random::<u32>());
    let sql =
        format!("CREATE ROLE {name} LOGIN PASSWORD 'x'; GRANT SELECT, INSERT, UPDATE ON ledger TO {name}");
    bank.run(&sql).await;
    name
}

/// The resource with another login.
fn login(bank: &Bank, role: &str) -> PostgresResource {
    resource(&url_of(bank, role))
}

fn url_of(bank: &Bank, role: &str) -> String {
    bank.url_as(&format!("{}:x", role.trim_matches('"').replace(' ', "%20")))
}

async fn owner_of_the_only_branch(bank: &Bank) -> Option<String> {
    bank.outside.value("SELECT owner::text FROM pg_prepared_xacts WHERE database = current_database()").await
}

#[tokio::test]
async fn work_under_set_role_is_committed_and_aborted_like_any_other() {
    let bank = Bank::open_with_marker().await;
    let (service, tenant) = (role(&bank, "service").await, role(&bank, "tenant").await);
    bank.run(&format!("GRANT {tenant} TO {service}")).await;
    bank.run(&format!(
        "GRANT USAGE ON SCHEMA pactum_participant TO {service}; \
             GRANT SELECT, INSERT ON pactum_participant.marker TO {service}; \
             GRANT SELECT, UPDATE ON pactum_participant.marker_floor TO {service}"
    ))
    .await;
    // Deferred triggers still run as the tenant.
    bank.run(&format!(
        "CREATE FUNCTION who() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
                 IF current_user <> '{}' THEN RAISE 'run as %', current_user; END IF; RETURN NULL; END $$; \
             CREATE CONSTRAINT TRIGGER who AFTER INSERT ON ledger DEFERRABLE INITIALLY DEFERRED \
             FOR EACH ROW EXECUTE FUNCTION who()",
        tenant.trim_matches('"')
    ))
    .await;
    let resource = login(&bank, &service);
    resource.check().await.unwrap();
    let mut key = 0;
    for set in ["SET LOCAL ROLE", "SET ROLE"] {
        for commit in [true, false] {
            key += 1;
            let (branch, mut work) = bank.work_on(&resource, BeginOptions::new()).await;
            work.run(&format!("{set} {tenant}")).await;
            write(&mut work, key).await;
            work.enlist().await.unwrap();
            let evidence = yes(resource.prepare(&branch, None).await);
            if commit {
                let outcome = resource.commit(&branch, &evidence, Some(&evidence)).await;
                assert_eq!(outcome, COMMITTED, "{set}");
            } else {
                assert_eq!(resource.abort(&branch, Some(&evidence)).await, ABORTED, "{set}");
            }
            assert_eq!((bank.prepared_count().await, bank.sees(key).await), (0, commit), "{set}");
        }
    }
    // A transaction with a single branch. The tenant may not write its marker.
    let (branch, mut work) = bank.work_on(&resource, BeginOptions::new()).await;
    work.run(&format!("SET LOCAL ROLE {tenant}")).await;
    write(&mut work, 9).await;
    work.enlist().await.unwrap();
    assert_eq!(resource.commit_one_phase(&branch, None).await, RegisterAnswer::Committed);
}

#[tokio::test]
async fn a_one_shot_operation_may_set_its_role() {
    let bank = Bank::open().await;
    let (service, tenant) = (role(&bank, "service").await, role(&bank, "tenant").await);
    bank.run(&format!("GRANT {tenant} TO {service}")).await;
    let set: Arc<str> = format!("SET LOCAL ROLE {tenant}").into();
    let resource = login(&bank, &service).operation("write", move |session, _| {
        let set = AssertSqlSafe(set.to_string());
        Box::pin(async move {
            sqlx::raw_sql(set).execute(&mut *session).await?;
            write(session, 1).await;
            Ok::<(), NoVote>(())
        })
    });
    let branch = bank.branch();
    let evidence = yes(resource.prepare(&branch, Some(&operation("write"))).await);
    assert_eq!(owner_of_the_only_branch(&bank).await.as_deref(), Some(service.trim_matches('"')));
    assert_eq!(resource.commit(&branch, &evidence, Some(&evidence)).await, COMMITTED);
    assert!(bank.sees(1).await);
}

#[tokio::test]
async fn branches_of_a_common_role_are_ended_by_the_next_login() {
    let bank = Bank::open().await;
    let (first, second) = (role(&bank, "login one").await, role(&bank, "login two").await);
    let common = format!("\"common {:08x}\"", rand::random::<u32>());
    let name = common.trim_matches('"').to_owned();
    assert_fails(login(&bank, &first).branch_owner(&name).check().await, &format!("CREATE ROLE {common}"));
    bank.run(&format!("CREATE ROLE {common} NOLOGIN; GRANT {common} TO {second}")).await;
    let error = login(&bank, &first).branch_owner(&name).check().await.unwrap_err().to_string();
    // The statement in the error message must solve the problem.
    let cure = format!("GRANT {common} TO {first}");
    assert!(error.contains(&cure), "{error}");
    bank.run(&cure).await;

    let before = login(&bank, &first).branch_owner(&name);
    before.check().await.unwrap();
    let (branch, evidence) = bank.prepared_on(&before, 1).await;
    assert_eq!(owner_of_the_only_branch(&bank).await, Some(name.clone()));
    drop(before);

    let after = login(&bank, &second).branch_owner(&name);
    after.check().await.unwrap();
    assert_eq!(after.commit(&branch, &evidence, None).await, COMMITTED);
    assert!(bank.sees(1).await);
}

#[tokio::test]
async fn a_branch_of_the_former_login_is_ended_once_the_new_one_is_a_member_of_it() {
    let bank = Bank::open().await;
    let (former, new) = (role(&bank, "former").await, role(&bank, "new").await);
    let before = login(&bank, &former);
    let (branch, evidence) = bank.prepared_on(&before, 1).await;
    drop(before);

    let after = login(&bank, &new);
    let error = after.commit(&branch, &evidence, None).await.unwrap_err().to_string();
    let cure = format!("GRANT {former} TO {new}");
    assert!(error.contains(&cure), "{error}");
    bank.run(&cure).await;
    assert_eq!(after.commit(&branch, &evidence, None).await, COMMITTED);
    assert!(bank.sees(1).await);
}

#[tokio::test]
async fn a_branch_of_a_dropped_role_is_left_to_a_superuser_and_said_so() {
    let bank = Bank::open().await;
    let new = role(&bank, "new").await;
    let branch = bank.branch();
    let former = format!("former_{:08x}", rand::random::<u32>());
    server().sql("postgres", &format!("CREATE ROLE {former} SUPERUSER"));
    bank.run(&format!(
        "BEGIN; SET LOCAL ROLE {former}; INSERT INTO ledger (key) VALUES (1); PREPARE TRANSACTION '{}'",
        branch.name
    ))
    .await;
    server().sql("postgres", &format!("DROP ROLE {former}"));
    let after = login(&bank, &new);
    let found = after.recover(&bank.cluster).await.unwrap();
    let error = after.commit(&branch, &found[0].evidence, None).await.unwrap_err().to_string();
    assert!(error.contains("dropped") && error.contains("superuser"), "{error}");
    // The resource itself may act as this role.
    assert_eq!(bank.resource.commit(&branch, &found[0].evidence, None).await, COMMITTED);
}

#[tokio::test]
async fn the_owner_of_the_schema_installs_without_a_right_on_the_database() {
    let bank = Bank::open().await;
    let service = role(&bank, "service").await;
    let pool = pool(&url_of(&bank, &service), 1);
    PostgresResource::install(&pool).await.unwrap_err();
    bank.run(&format!("CREATE SCHEMA pactum_participant AUTHORIZATION {service}")).await;
    PostgresResource::install(&pool).await.unwrap();
    pactum::Lease::install(&pool).await.unwrap();
    assert!(login(&bank, &service).check().await.unwrap().marker);
}
