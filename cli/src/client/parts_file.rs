//! The file in which `acquire`, `extend` and `release` pass a lock between processes.
//!
//! Whoever can read it can release the lock, so it is private to its owner. It is replaced
//! atomically.

use std::fs;
use std::path::Path;
use std::time::Duration;

use redquorum::shared_settings::read_text;
use redquorum::{CauseKind, LockGuard, LockParts, ResumeError};
use serde::{Deserialize, Serialize};

use crate::config::input::unusable;
use crate::exit::{Failure, Kind};
use crate::output::Output;
use crate::output::advice::{EVICTION_ADVICE, RAISE_TTL};
use crate::output::file::AtomicFile;
use crate::output::format::{millis, sanitize, shell_quote, timestamp};
use crate::output::json::{self, Event};

/// How long to wait at exit for pending releases. Whatever remains expires with its TTL.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The JSON contents of a parts file.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PartsFile {
    /// The lock's name, without the prefix.
    pub key: String,
    /// The TTL with which it was acquired.
    pub ttl_ms: u64,
    pub parts: LockParts,
}

/// Saves a held lock to the file, and returns its remaining validity. If writing fails, the error
/// includes the parts so that the caller can release the lock.
#[expect(clippy::result_large_err, reason = "it is called once in a process")]
pub async fn save_parts(
    guard: LockGuard,
    draft: AtomicFile,
    key: &str,
    ttl: Duration,
) -> Result<Duration, (Failure, Option<LockParts>)> {
    let parts =
        guard.into_parts().await.map_err(|why| (lost_error(key, &why.to_string()), None))?;
    // Once the file is written the caller owns the lock, so a signal must no longer turn this call
    // into a failure.
    #[cfg(unix)]
    crate::signals::startup::ignore_termination();
    let valid = parts.remaining();
    let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    let saved = PartsFile { key: key.to_owned(), ttl_ms, parts };
    let written = serde_json::to_vec(&saved).map_err(std::io::Error::other);
    match written.map_err(Failure::from).and_then(|text| draft.finish(&text)) {
        Ok(()) => Ok(valid),
        Err(failure) => Err((failure, Some(saved.parts))),
    }
}

/// Prints the result of `acquire`, `extend` or `release`. A closed stdout is not an error, because
/// the parts file has the same information.
pub fn print_result(
    output: &Output,
    event: &'static str,
    key: &str,
    valid: Duration,
    fencing_token: Option<u64>,
) {
    let printed = match output.json {
        true => output.value(&json::Step {
            event,
            time: timestamp(),
            key: key.to_owned(),
            validity_ms: millis(valid),
            fencing_token,
        }),
        false => fencing_token.map_or(Ok(()), |token| output.line(token.to_string())),
    };

    if let Err(failure) = printed {
        output.remark(
            &Event::NotTold,
            Some(key),
            &format!("cannot write to standard output: {}", failure.what),
        );
    }
}

pub fn lost_error(key: &str, why: &str) -> Failure {
    Failure::new(Kind::Lost, format!("lock \"{}\" was lost: {why}", sanitize(key))).next(format!(
        "the work since the last `extend` may not have been under the lock; extend more often, or \
         give `acquire` a longer --ttl; {RAISE_TTL}"
    ))
}

pub fn unconfirmed_error(key: &str) -> Failure {
    let what = format!("too few nodes confirmed lock \"{}\"; it may still be held", sanitize(key));
    Failure::new(Kind::NoQuorum, what).next("try again; `redquorum doctor` checks each node")
}

pub fn resume_error(key: &str, error: ResumeError) -> Failure {
    let what = error.to_string();
    match error {
        ResumeError::Unconfirmed { report, .. } => {
            let nodes = Some(Box::new(report));
            Failure { nodes, ..unconfirmed_error(key) }
        }
        ResumeError::Lost { report, .. } if report.is_revoked() => {
            lost_error(key, "it was revoked, or the nodes have forgotten it")
                .next("stop the work; `redquorum release` then frees the lock")
        }
        ResumeError::Lost { report, .. } if report.cause_kind() == CauseKind::Eviction => {
            lost_error(key, "a server has probably evicted its key").next(EVICTION_ADVICE)
        }
        ResumeError::Lost { .. } => {
            lost_error(key, "a majority of the nodes no longer has its key").next(
                "the work since the last `extend` may not have been under the lock; find out who \
                 deleted the key, or why nodes lost data",
            )
        }
        ResumeError::Expired { .. } => lost_error(key, "its TTL is over"),
        ResumeError::NotPortable { .. } => {
            Failure::usage(what).next("extend and release it on the machine that acquired it")
        }
        ResumeError::Invalid(_) => {
            Failure::usage(what).next("use the nodes and the prefix with which it was acquired")
        }
        _ => Failure::system(what),
    }
}

pub fn read_parts(path: &Path) -> Result<PartsFile, Failure> {
    let text = read_text(path).map_err(|error| {
        unusable(path, error).next("`redquorum acquire` writes such a file, `release` removes it")
    })?;
    // Do not show the parser's message. It may quote the contents, and the user may have named a
    // file with secrets by mistake.
    serde_json::from_str(&text).map_err(|error| {
        unusable(
            path,
            format!(
                "it is damaged, or `acquire` did not write it (line {}, column {})",
                error.line(),
                error.column()
            ),
        )
        .next(
            "use a whole copy of the file; without one, the lock ends by itself at the end of its \
             TTL",
        )
    })
}

/// Fails if `path` exists and is neither empty nor a parts file for the same key. Such a parts file
/// may be overwritten, because it is obsolete once the lock has been acquired again.
pub fn check_overwrite(path: &Path, key: &str) -> Result<(), Failure> {
    match fs::metadata(path) {
        Ok(found) if found.len() > 0 => {}
        _ => return Ok(()),
    }
    let release = format!("redquorum release --parts {}", shell_quote(&path.to_string_lossy()));
    match read_parts(path) {
        Ok(saved) if saved.key == key => Ok(()),
        Ok(saved) => Err(Failure::usage(format!(
            "{} holds lock \"{}\"",
            path.display(),
            sanitize(&saved.key)
        ))
        .next(format!(
            "use another file; or, once the work under that lock has ended, `{release}`"
        ))),
        Err(failure) => Err(failure.next("use another file")),
    }
}
