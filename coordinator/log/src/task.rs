//! Runs work on a connection to its end, even if the caller is cancelled.
//!
//! Results travel without their type. Otherwise tokio's task, and the code that gets a connection, would be compiled
//! again for each of the log's statements.

use std::any::Any;

use futures::future::BoxFuture;

use crate::DecisionLogError;

/// The result of some work.
pub(crate) type Answer = Result<Box<dyn Any + Send>, DecisionLogError>;

/// Work on a connection of type `C`.
pub(crate) type Work<C> = Box<dyn for<'a> FnOnce(&'a mut C) -> BoxFuture<'a, Answer> + Send>;

/// Runs `work` in a task of its own. `with_connection` calls it, and returns its answer or an error.
pub(crate) async fn run<C, T, W>(
    work: W,
    with_connection: impl FnOnce(Work<C>) -> BoxFuture<'static, Answer>,
) -> Result<T, DecisionLogError>
where
    T: Send + 'static,
    W: for<'a> FnOnce(&'a mut C) -> BoxFuture<'a, Result<T, DecisionLogError>> + Send + 'static,
{
    let task = with_connection(Box::new(move |connection| without_type(work(connection))));
    Ok(*to_end(task).await?.downcast().expect("the answer is that of the work"))
}

fn without_type<T: Send + 'static>(
    work: BoxFuture<'_, Result<T, DecisionLogError>>,
) -> BoxFuture<'_, Answer> {
    Box::pin(async move { Ok(Box::new(work.await?) as _) })
}

async fn to_end(task: BoxFuture<'static, Answer>) -> Answer {
    tokio::spawn(task).await.unwrap_or_else(|panicked| Err(DecisionLogError::Database(Box::new(panicked))))
}
