//! Measures redquorum beside the *baseline*, and beside other clients, on real servers.
//!
//! It uses only the public interface of the library, as a service would. The benchmark measures by
//! itself how long each step took and which task held a lock: it does not ask the libraries.
//!
//! The baseline is what the `redis` crate itself costs: see [`baseline`]. Clients that are compared
//! are measured in turn, in the same process, on the same servers, round after round. So a busy
//! moment of the machine slows both sides. A figure is the median over the rounds. A ratio is the
//! median of the ratios within each round.

pub mod baseline;
pub mod contention;
pub mod goal;
pub mod load;
pub mod locker;
pub mod measure;
pub mod memory;
pub mod nodes;
pub mod ours;
pub mod page;
pub mod results;
pub mod settings;
pub mod table;
pub mod usage;

/// The exit code of these programs. If a run failed, the reason is on the standard error. A slow
/// run has not failed.
pub fn ended(program: &str, result: Result<(), String>) -> std::process::ExitCode {
    match result {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{program}: {error}");
            std::process::ExitCode::FAILURE
        }
    }
}
