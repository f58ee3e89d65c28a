use std::error::Error;
use std::time::Duration;

use redquorum::Redlock;

pub async fn connect(url: &str) -> Result<Redlock, Box<dyn Error>> {
    Ok(Redlock::connect(url).await?)
}

pub async fn back_up(locks: &Redlock) -> Result<u64, Box<dyn Error>> {
    let request = locks.lock("backup").max_hold(Duration::from_secs(600));
    let copied = request.run(async |_guard| tokio::fs::copy("data.db", "backup.db").await).await;
    Ok(copied?)
}
