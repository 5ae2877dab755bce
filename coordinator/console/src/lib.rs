//! The web pages of the admin address. They are behind the gate of [`pactum_access`].
//!
//! ```text
//!             ┌ gate: host? origin? user? allowed?           ┐
//!  gRPC ─────▶│                                            │──▶ AdminService ──▶ …
//!  browser ──▶│   (puts an Operator beside each request)   │──▶ pages ──▶ the same AdminService
//!             └────────────────────────────────────────────┘
//! ```
//!
//! The pages call the [`Service`] with messages of `pactum.v1`, as the command does. They decide nothing, and show
//! nothing that the command cannot show. They do not judge health either: an *incident* is one entry of the list of
//! problems that `ProblemsService` returns. The server renders the pages, and they work without JavaScript; with it they
//! update themselves.
//!
//! Names, labels and errors from applications and databases are untrusted. Templates escape them, and the content
//! security policy lets the browser run only our one script.

mod act;
mod assets;
mod charts;
mod console;
mod incident;
mod json;
mod live;
mod pages;
mod show;
mod text;
mod timeline;

use std::sync::Arc;

use axum::Router;
use tonic::service::Routes;

pub use console::{Console, Service};
pub use pactum_access::gate::{Access, Gate};

impl Console {
    /// Everything that the admin address serves, behind the gate: calls, pages, and other routes.
    pub fn mount(self, calls: Routes, others: Router) -> Routes {
        Arc::clone(&self.gate).mount(calls, others, pages::routes(self))
    }
}
