use std::error::Error;
use std::io;

use redquorum::Redlock;

pub async fn connect(url: &str) -> Result<Redlock, Box<dyn Error>> {
    Ok(Redlock::connect(url).await?)
}

pub async fn back_up(locks: &Redlock, copy: impl AsyncFnOnce() -> io::Result<u64>) -> io::Result<u64> {
    locks.lock("backup").run(async |_guard| copy().await).await
}
