//! The ledger, which protects locks on a server that evicts keys, and the readings behind a write.
//!
//! An evicted lock leaves no trace, so its server would grant it again. From its first eviction on,
//! a server therefore has one key without an expiry, which records until when somebody relies on
//! each lock. One script follows each write. A grant or an extension counts only if that script has
//! found the key still ours, and no rival's entry. Only the ledger's own loss is then a loss of
//! data, which its [`Birth`] shows.
//!
//! | File | Decides |
//! | --- | --- |
//! | `evictions` | When a client keeps the ledger |
//! | `delay` | For how long evictions delay grants, also where the script cannot run |
//! | `readback` | What to read behind a write, and what those readings show |
//! | `script` | What the script records, and what its findings mean |
//! | `cover` | Whether a reply counts, or waits for the readings of a later write |

mod cover;
mod delay;
mod evictions;
mod readback;
mod script;

pub use self::cover::{Call, Cover, HeldBack};
pub use self::evictions::{DatedCount, EvictionCheck, EvictionNews, EvictionSettings, Evictions};
pub use self::readback::{Births, EvictionReadings, Readback};
pub use self::script::{
    Birth, Finding, Party, Pruning, ScriptError, ScriptReply, Step, removal, steps,
    token_retention, weigh,
};
