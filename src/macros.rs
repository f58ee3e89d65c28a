//! Exported macros. They expand in the user's crate, and so belong to no layer.

/// Lets `?` convert every error of this crate into your error type, given its
/// `From<redquorum::Error>`.
///
/// `?` converts only once, so with `#[from]` alone it accepts [`Error`](crate::Error), but not the
/// [`AcquireError`](crate::AcquireError) inside.
///
/// ```no_run
/// #[derive(Debug, thiserror::Error)]
/// enum AppError {
///     #[error(transparent)]
///     Lock(#[from] redquorum::Error),
/// }
/// redquorum::impl_from_errors!(AppError);
///
/// async fn report(redlock: &redquorum::Redlock) -> Result<(), AppError> {
///     Ok(redlock.acquire("report").await?.release().await?)
/// }
/// ```
#[macro_export]
macro_rules! impl_from_errors {
    (@each $target:ty: $($source:ident)*) => {$(
        impl ::core::convert::From<$crate::$source> for $target {
            fn from(error: $crate::$source) -> Self {
                ::core::convert::From::from($crate::Error::from(error))
            }
        }
    )*};
    ($target:ty) => {
        $crate::impl_from_errors!(@each $target: AcquireError BuildError ChangeError ExtendError QueryError InvalidRequest
            LeaderError ListError Lost ReleaseError ResumeError RevokeError);

        impl<Output> ::core::convert::From<$crate::WithLockError<Output>> for $target {
            fn from(error: $crate::WithLockError<Output>) -> Self {
                ::core::convert::From::from($crate::Error::from(error))
            }
        }
    };
}
