//! What a whole call under a free lock costs, beside rslock: its time across zones, and the peak
//! rate on loopback.

mod clients;
mod network;
mod rates;
mod servers;
mod zones;

use std::error::Error;
use std::process::ExitCode;

use redquorum_bench::page::publish;
use redquorum_bench::settings::Settings;

use servers::Servers;

fn main() -> ExitCode {
    redquorum_bench::ended("calls", compare().map_err(|error| error.to_string()))
}

#[tokio::main]
async fn compare() -> Result<(), Box<dyn Error>> {
    let settings =
        Settings::read(std::env::args().skip(1).filter(|argument| argument != "--bench"))?;
    let servers = Servers::start()?;
    publish("zones", &zones::compare(&servers, &settings).await?)?;
    publish("rates", &rates::compare(&servers, &settings).await?)?;
    Ok(())
}
