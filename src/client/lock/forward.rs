//! The options of a request that wraps another request, such as a blocking one or a job's.

/// Defines each option as a call of the method with the same name on the request in `$field`.
macro_rules! forward_options {
    (
        to self.$field:ident;
        $($(#[$doc:meta])* pub fn $name:ident(self $(, $argument:ident: $type:ty)?) -> Self;)*
    ) => {$(
        $(#[$doc])*
        pub fn $name(mut self, $($argument: $type)?) -> Self {
            self.$field = self.$field.$name($($argument)?);
            self
        }
    )*};
}

pub(crate) use forward_options;
