//! Wrappers of a decision log, which change a few of its calls.

/// Implements `DecisionLog` for a type with a field `log`. The methods in braces are taken as written. The calls that are
/// listed after them go to `log` unchanged.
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
