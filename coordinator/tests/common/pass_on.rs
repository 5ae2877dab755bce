//! A macro for tests that wrap a decision log in order to change a few of its methods.

/// Implements `DecisionLog` for a wrapper type that has the wrapped log in its field `log`. The methods inside the
/// braces are copied as written. For each signature after the braces, the macro generates a method that just calls
/// `log`.
macro_rules! pass_on {
    (impl DecisionLog for $wrapper:ty { $($own:tt)* } $($call:ident($($argument:ident: $kind:ty),*) -> $answer:ty;)*) => {
        #[async_trait::async_trait]
        impl DecisionLog for $wrapper {
            fn kind(&self) -> &'static str {
                self.log.kind()
            }

            fn cluster(&self) -> &pactum_core::id::Cluster {
                self.log.cluster()
            }

            $($own)*

            $(async fn $call(&self, $($argument: $kind),*) -> Result<$answer, DecisionLogError> {
                self.log.$call($($argument),*).await
            })*
        }
    };
}

pub(crate) use pass_on;
