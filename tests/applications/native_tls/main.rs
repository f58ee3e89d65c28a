//! An application that reaches its Redis through native-tls, and takes a lock on the same
//! `rediss://` address.

use std::error::Error;

use redis::AsyncTypedCommands;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::args().nth(1).ok_or("give the server's address")?;
    // Loading the platform's roots may take longer than the crate's default timeouts.
    let config =
        redis::AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let client = redis::Client::open(url.as_str())?;
    let mut data = client.get_multiplexed_async_connection_with_config(&config).await?;

    let redlock = redquorum::Redlock::connect(&url, "locks:").await?;
    let guard = redlock.acquire("lock").await?;
    assert_eq!(data.get("locks:lock").await?, guard.value());
    guard.release().await?;

    // The application's own client is a node too.
    let redlock = redquorum::Redlock::builder().node(client).prefix("locks:").build().await?;
    let guard = redlock.acquire("lock").await?;
    data.set("invoice", "paid").await?;
    Ok(guard.release().await?)
}
