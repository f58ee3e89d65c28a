//! `portable-exit async|blocking KEY` fails while it holds a lock, and returns from `main` without
//! `release` or `close`.

use std::env;
use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    let nodes = env::var("REDQUORUM_TEST_NODES")?;
    let arguments: Vec<String> = env::args().skip(1).collect();
    match &arguments[..] {
        [api, key] if api == "async" => fail_async(&nodes, key),
        [api, key] if api == "blocking" => fail_blocking(&nodes, key),
        _ => Err("usage: portable-exit async|blocking KEY".into()),
    }
}

#[tokio::main]
async fn fail_async(nodes: &str, key: &str) -> Result<(), Box<dyn Error>> {
    let redlock = redquorum::Redlock::connect(nodes, "portable:").await?;
    let _guard = redlock.acquire(key).await?;
    Err("the work failed".into())
}

fn fail_blocking(nodes: &str, key: &str) -> Result<(), Box<dyn Error>> {
    let redlock = redquorum::blocking::Redlock::connect(nodes, "portable:")?;
    let _guard = redlock.acquire(key)?;
    Err("the work failed".into())
}
