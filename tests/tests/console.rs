//! The operators' console in a real browser.

mod acts;
mod browser;
mod look;
mod outage;
mod scene;
