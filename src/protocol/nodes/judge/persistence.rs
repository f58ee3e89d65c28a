//! Whether a server keeps every write that it has confirmed, even in a crash.

/// What a server shows of its persistence.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Persistence {
    pub has_append_only_file: bool,
    /// `appendfsync always`.
    pub syncs_always: bool,
    /// Whether the append-only file is also synced during a rewrite.
    pub syncs_in_rewrite: bool,
    pub has_io_threads: bool,
    /// That of Redis or Valkey; `None` for any other product.
    pub major_version: Option<u16>,
    /// How many commands failed while the server loaded its append-only file or replicated. Each
    /// may be a lost write.
    pub replay_errors: Option<u64>,
}

impl Persistence {
    /// Whether the server syncs every write to disk before the reply, and has loaded all of them at
    /// its start.
    ///
    /// Redis 7 and Valkey replay their file with the default user's permissions, and skip what that
    /// user may not write.
    pub fn is_durable(self) -> bool {
        self.syncs_every_write() && !self.can_reply_before_sync() && self.replay_errors == Some(0)
    }

    /// Whether the settings promise to keep every write across a crash.
    pub fn syncs_every_write(self) -> bool {
        self.has_append_only_file && self.syncs_always && self.syncs_in_rewrite
    }

    /// Whether I/O threads can send a reply before the write is in the append-only file. Those of
    /// Redis 8 do that, and those of Valkey from 8.0 (valkey#5803).
    pub fn can_reply_before_sync(self) -> bool {
        self.has_io_threads && self.major_version >= Some(8)
    }
}
