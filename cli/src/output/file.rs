//! Atomic file replacement.

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use crate::exit::Failure;

/// File mode: readable by the owner only.
pub const MODE_PRIVATE: u32 = 0o600;
/// File mode: readable by everyone.
pub const MODE_PUBLIC: u32 = 0o644;

/// A temporary file that is renamed to its destination by [`Self::finish`], or removed on drop.
pub struct AtomicFile {
    file: File,
    /// The temporary path. `None` for a device or pipe, which is written directly because it must
    /// not be replaced.
    path: Option<PathBuf>,
    destination: PathBuf,
}

impl AtomicFile {
    /// Creates the temporary file, so that an unwritable destination is detected before any work is
    /// done.
    pub fn new(destination: &Path, mode: u32) -> Result<Self, Failure> {
        // Resolve symlinks, so that the target is replaced and not the link.
        let destination = fs::canonicalize(destination).unwrap_or_else(|_| destination.to_owned());
        let is_special = fs::metadata(&destination).is_ok_and(|found| !found.is_file());
        if is_special && mode == MODE_PRIVATE {
            let what = format!(
                "{} is not a regular file, so the lock could not be read back",
                destination.display()
            );
            return Err(Failure::usage(what).next("name a file"));
        }
        let mut name = destination.file_name().unwrap_or_default().to_owned();
        name.push(format!(".{:016x}", rand::random::<u64>()));
        let path = (!is_special).then(|| destination.with_file_name(name));
        let mut options = OpenOptions::new();
        options.write(true).create_new(path.is_some());
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
        let file = options.open(path.as_ref().unwrap_or(&destination)).map_err(|error| {
            Failure::system(format!("{} cannot be written: {error}", destination.display()))
                .next("name a file in a writable directory")
        })?;
        Ok(Self { file, path, destination })
    }

    pub fn finish(mut self, text: &[u8]) -> Result<(), Failure> {
        let written = self.file.write_all(text).and_then(|()| match &self.path {
            Some(path) => self.file.sync_all().and_then(|()| fs::rename(path, &self.destination)),
            None => Ok(()),
        });
        written.map_err(|error| {
            Failure::system(format!("{} cannot be written: {error}", self.destination.display()))
        })
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            // Removing the temporary file fails harmlessly if `finish` has renamed it.
            let _ = fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_file_is_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = || fs::read_dir(dir.path()).expect("a directory").count();
        let draft = AtomicFile::new(&dir.path().join("lock"), MODE_PRIVATE).expect("a draft");
        assert_eq!(files(), 1);
        drop(draft);
        assert_eq!(files(), 0);
    }

    /// Invariant: a pipe is written in place, and a symlink keeps pointing to the new file.
    #[cfg(unix)]
    #[test]
    fn pipes_and_symlinks_are_not_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let [pipe, file, link] = ["pipe", "file", "link"].map(|name| dir.path().join(name));
        let made = std::process::Command::new("mkfifo").arg(&pipe).status().expect("mkfifo");
        assert!(made.success());
        let reader = std::thread::spawn({
            let pipe = pipe.clone();
            move || fs::read_to_string(pipe).expect("a text")
        });
        AtomicFile::new(&pipe, MODE_PUBLIC)
            .and_then(|draft| draft.finish(b"text"))
            .expect("written");
        assert_eq!(reader.join().expect("read"), "text");
        assert!(!fs::metadata(&pipe).expect("a pipe").is_file());
        assert!(
            AtomicFile::new(&pipe, MODE_PRIVATE).is_err()
                && AtomicFile::new(dir.path(), MODE_PUBLIC).is_err()
        );

        fs::write(&file, "old").expect("a file");
        std::os::unix::fs::symlink(&file, &link).expect("a link");
        AtomicFile::new(&link, MODE_PRIVATE)
            .and_then(|draft| draft.finish(b"new"))
            .expect("written");
        assert!(fs::symlink_metadata(&link).expect("a link").is_symlink());
        assert_eq!(fs::read_to_string(&file).expect("a file"), "new");
    }
}
