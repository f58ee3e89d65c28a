//! The service's errors, and the HTTP status of each.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Lock(#[from] redquorum::Error),
    #[error("the database is unavailable")]
    Pool(#[from] deadpool_postgres::PoolError),
    #[error("a database statement failed")]
    Database(#[from] tokio_postgres::Error),
    #[error("the call to the provider failed")]
    Provider(#[from] reqwest::Error),
    #[error("the provider or the database did not reply in time")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("this order is being placed; ask again for the result")]
    DoubleSubmit,
    #[error("this ID was already used for another amount")]
    ReusedId,
    #[error("this instance is shutting down")]
    ShuttingDown,
}

redquorum::impl_from_errors!(Error);

impl Error {
    /// Logs the error with its causes, which HTTP callers must not see.
    pub fn log(self, task: &str) {
        match self {
            Self::DoubleSubmit | Self::ReusedId | Self::ShuttingDown => {}
            Self::Lock(redquorum::Error::Acquire(redquorum::AcquireError::Closed)) => {}
            Self::Lock(error) => tracing::warn!("{task} failed: {error:#}"),
            error => tracing::warn!("{task} failed: {:#}", anyhow::Error::new(error)),
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        use redquorum::Error::Acquire;

        let status = match &self {
            Self::DoubleSubmit => StatusCode::CONFLICT,
            Self::ReusedId => StatusCode::UNPROCESSABLE_ENTITY,
            // A lock was not granted, so the caller can repeat its request:
            Self::Lock(Acquire(error)) if error.is_contention() => StatusCode::LOCKED,
            Self::Lock(Acquire(error)) if error.is_overload() => StatusCode::TOO_MANY_REQUESTS,
            Self::Lock(Acquire(error)) if error.is_retryable() => StatusCode::SERVICE_UNAVAILABLE,
            // Anything else, such as a lost lock. The work may be half done:
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let message = format!("{self}\n");
        self.log("a request");
        (status, message).into_response()
    }
}
