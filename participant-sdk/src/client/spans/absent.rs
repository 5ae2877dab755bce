//! Stubs for builds without the feature `opentelemetry`. There is no current trace, and no span is recorded.

pub(super) fn current_traceparent() -> Option<String> {
    None
}

/// Stands in for the real span. No value of this type can exist, so the code that ends spans compiles to nothing.
pub(super) enum Span {}

impl Span {
    pub(super) fn beneath(_traceparent: &str, _name: &'static str) -> Option<Self> {
        None
    }

    pub(super) fn end(self, _attributes: Vec<(&'static str, String)>, _error: Option<String>) {
        match self {}
    }
}
