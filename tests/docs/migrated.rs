use std::error::Error;
use std::io;

use redquorum::Redlock;

pub async fn connect(url: &str) -> Result<Redlock, Box<dyn Error>> {
    Ok(Redlock::connect(url, "").await?)
}

pub async fn back_up(locks: &Redlock) -> io::Result<u64> {
    let work = async |_guard| tokio::fs::copy("data.db", "backup.db").await;
    locks.lock("lock:backup").run_to_completion(work).await
}
