//! The way with messages. Each part of a program publishes one, and notes it in the table `sent`. A relay in the driver
//! passes it through the inbox to the table `arrived`.

use pactum::outbox::{self, Message};
use pactum::{Context, Statement};
use pactum_relay::{Delivery, Outgoing, Sink};
use sqlx::{Connection as _, PgConnection, PgPool};
use uuid::Uuid;

use super::program::{Part, Sql};

const TABLES: &str = "\
CREATE TABLE sent (number int GENERATED ALWAYS AS IDENTITY, key text, body text);
CREATE TABLE arrived (number int GENERATED ALWAYS AS IDENTITY, key text, body text, is_early bool);
GRANT USAGE ON SCHEMA pactum_participant TO tenant; GRANT INSERT ON sent, pactum_participant.outbox TO tenant";

/// The body begins with the gid, which is in the name of each of its branches.
const ARRIVE: &str = "INSERT INTO arrived (key, body, is_early) \
     SELECT $1, $2, EXISTS (SELECT FROM pg_prepared_xacts WHERE strpos(gid, left($2, 32)) > 0) \
      WHERE pactum_participant.first_time('suite', $3)";

/// Fails with what is wrong.
pub(super) const JUDGE: &str = "SELECT (CASE \
     WHEN EXISTS (SELECT FROM arrived WHERE is_early) THEN 'a message has come before its transaction had finished' \
     WHEN EXISTS (SELECT body FROM arrived EXCEPT ALL SELECT body FROM sent) THEN 'a message is not of a commit' \
     WHEN EXISTS (SELECT FROM pactum_participant.outbox) THEN 'a message has not been sent' \
     WHEN ARRAY(SELECT body FROM arrived ORDER BY key, number) <> ARRAY(SELECT body FROM sent ORDER BY key, number) \
     THEN 'a message is lost, or out of order' END)::int";

pub(super) async fn install(pool: &PgPool) -> anyhow::Result<()> {
    outbox::install(pool).await?;
    sqlx::raw_sql(TABLES).execute(pool).await?;
    Ok(())
}

/// The message of a part, and the statement that notes it. Parts that begin alike have the same key.
pub(super) fn of(tx: &Context, part: &Part) -> (Message, Sql) {
    let key = part.statements.iter().take(1).flat_map(|sql| sql.text.chars());
    let key: String = key.filter(char::is_ascii_alphanumeric).take(200).collect();
    let body = format!("{} {}", tx.id().gid.as_uuid().simple(), Uuid::new_v4());
    let note = Sql::new(format!("INSERT INTO public.sent (key, body) VALUES ('{key}', '{body}')"));
    (Message::to("suite", "items").key(key).body(body), note)
}

/// The same for `at_commit`.
pub(super) fn statements((message, note): (Message, Sql)) -> [Statement; 2] {
    [Statement::publish(message), Statement::new(note.numbered(|_| ""))]
}

pub(super) struct Consumer(pub(super) PgPool);

impl Consumer {
    async fn handle(&self, batch: &[Outgoing]) -> sqlx::Result<()> {
        let mut connection = PgConnection::connect_with(&self.0.connect_options()).await?;
        for message in batch {
            let arrive = sqlx::query(ARRIVE).bind(&message.key).bind(String::from_utf8_lossy(&message.body));
            arrive.bind(message.id.to_string()).execute(&mut connection).await?;
        }
        connection.close().await
    }
}

impl Sink for Consumer {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        let handled = self.handle(batch).await;
        vec![
            handled.map_or_else(|error| Delivery::Again(error.to_string()), |()| Delivery::Delivered);
            batch.len()
        ]
    }
}
