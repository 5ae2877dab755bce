//! Who may do what at a Pactum coordinator.
//!
//! * [`identities`] reads the file that lists applications, participants and operators.
//! * [`calls`] has the table of what each call needs. Both addresses of a coordinator use these two.
//! * [`own_token`] lets the server's own user act if there is no such file.
//! * [`gate`] guards the admin address: gRPC, metrics, and the pages of the console if there is one.

pub mod calls;
pub mod gate;
mod hosts;
pub mod identities;
pub mod link;
pub mod operator;
pub mod own_token;
pub mod saved_text;
mod sessions;
