//! Gives a branch the methods of a client, so that the SDK sees their statements. The library's traits are sealed, and its streams
//! show no rows to others, so those need the raw client, to which a branch derefs.

use std::fmt::Debug;

use deadpool_postgres::Pool;
use tokio_postgres::types::{BorrowToSql, FromSqlOwned, ToSql, Type};
use tokio_postgres::{Error, Row, SimpleQueryMessage, Statement, ToStatement};

use crate::postgres::branch::borrowed::PostgresBranch;

type Values<'a> = &'a [&'a (dyn ToSql + Sync)];
type TypedValues<'a> = &'a [(&'a (dyn ToSql + Sync), Type)];

/// What `execute` takes: a text, or a prepared statement.
pub trait StatementText: ToStatement {
    #[doc(hidden)]
    fn text(&self) -> Option<&str> {
        None
    }
}

impl StatementText for Statement {}

impl StatementText for str {
    fn text(&self) -> Option<&str> {
        Some(self)
    }
}

impl StatementText for String {
    fn text(&self) -> Option<&str> {
        Some(self)
    }
}

macro_rules! statements {
    ($($name:ident [$($generics:tt)*] ($($argument:ident: $type:ty),*) -> $result:ty $(= $text:expr)?;)*) => {
        impl PostgresBranch<Pool> {$(
            #[doc = concat!("As `", stringify!($name), "` of the client.")]
            ///
            /// # Errors
            /// Those of the client.
            pub async fn $name<$($generics)*>(&self, $($argument: $type),*) -> Result<$result, Error> {
                let (client, watch) = self.0.for_shared_statement();
                $(let watch = watch.of_text(|| $text);)?
                watch.run(Box::pin(client.$name($($argument),*))).await
            }
        )*}
    };
}

statements! {
    prepare[](query: &str) -> Statement;
    prepare_typed[](query: &str, types: &[Type]) -> Statement;
    prepare_cached[](query: &str) -> Statement;
    prepare_typed_cached[](query: &str, types: &[Type]) -> Statement;
    query[T: ?Sized + ToStatement](statement: &T, values: Values<'_>) -> Vec<Row>;
    query_one[T: ?Sized + ToStatement](statement: &T, values: Values<'_>) -> Row;
    query_opt[T: ?Sized + ToStatement](statement: &T, values: Values<'_>) -> Option<Row>;
    query_scalar[R: FromSqlOwned, T: ?Sized + ToStatement + Debug](statement: &T, values: Values<'_>) -> Vec<R>;
    query_one_scalar[R: FromSqlOwned, T: ?Sized + ToStatement + Debug](statement: &T, values: Values<'_>) -> R;
    query_opt_scalar[R: FromSqlOwned, T: ?Sized + ToStatement + Debug](statement: &T, values: Values<'_>) -> Option<R>;
    query_typed[](query: &str, values: TypedValues<'_>) -> Vec<Row>;
    query_typed_one[](query: &str, values: TypedValues<'_>) -> Row;
    query_typed_opt[](query: &str, values: TypedValues<'_>) -> Option<Row>;
    // A prepared statement counts as a query.
    execute[T: ?Sized + StatementText](statement: &T, values: Values<'_>) -> u64 = statement.text().unwrap_or("SELECT");
    execute_typed[](statement: &str, values: TypedValues<'_>) -> u64 = statement;
    execute_raw[T: ?Sized + ToStatement, P: BorrowToSql, I: IntoIterator<Item = P, IntoIter: ExactSizeIterator>](
        statement: &T, values: I
    ) -> u64;
    simple_query[](query: &str) -> Vec<SimpleQueryMessage> = query;
    batch_execute[](query: &str) -> () = query;
}
