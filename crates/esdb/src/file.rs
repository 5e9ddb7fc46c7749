//! Opens a file that the user has named. The name `env:NAME` stands for the value of that environment variable.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// The name of the variable, if `path` is `env:NAME`.
pub fn variable(path: &Path) -> Option<&str> {
    path.to_str()?.strip_prefix("env:")
}

/// # Errors
/// Fails if the file cannot be opened, or if its variable is empty or not set.
pub fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    match variable(path) {
        Some(name) => Ok(Box::new(Cursor::new(value(name)?))),
        None => Ok(Box::new(File::open(path)?)),
    }
}

/// The remedy for a failure to read `path`. `for_a_file` applies unless it is a variable.
pub fn remedy<'a>(path: &Path, for_a_file: &'a str) -> &'a str {
    if variable(path).is_some() { "set that variable to the file's contents" } else { for_a_file }
}

/// The remedy for invalid contents, if `path` is a variable. Tools often alter a file on its way into one.
pub fn text_remedy(path: &Path) -> Option<String> {
    let name = variable(path)?;
    Some(format!(
        "the variable {name} must hold the file's own text, with real line breaks, and without quotes, indentation or \
         base64"
    ))
}

/// `message` about invalid contents, followed by the [`text_remedy`] if there is one.
pub fn with_text_remedy(path: &Path, message: &str) -> String {
    match text_remedy(path) {
        Some(remedy) => format!("{message}; {remedy}"),
        None => message.to_owned(),
    }
}

fn value(name: &str) -> io::Result<Vec<u8>> {
    match std::env::var_os(name).map(OsString::into_vec) {
        Some(value) if !value.is_empty() => Ok(value),
        // CI systems turn a secret that does not exist into an empty variable.
        _ => Err(io::Error::other(format!("the variable {name} is empty or not set"))),
    }
}

/// A path with the same contents, for a library that opens the file itself.
pub(super) fn real_path(path: &Path) -> io::Result<PathBuf> {
    match variable(path) {
        Some(name) => copy_in_memory(name),
        None => Ok(path.to_owned()),
    }
}

/// A container may have no writable directory, so the copy is an anonymous file. It lasts as long as the process.
#[cfg(target_os = "linux")]
fn copy_in_memory(name: &str) -> io::Result<PathBuf> {
    use std::collections::BTreeMap;
    use std::io::Write;
    use std::os::fd::AsRawFd;
    use std::sync::{Mutex, PoisonError};

    use rustix::fs::{MemfdFlags, memfd_create};

    static COPIES: Mutex<BTreeMap<String, File>> = Mutex::new(BTreeMap::new());

    let mut copies = COPIES.lock().unwrap_or_else(PoisonError::into_inner);
    if !copies.contains_key(name) {
        let mut copy = File::from(memfd_create("ca", MemfdFlags::CLOEXEC)?);
        copy.write_all(&value(name)?)?;
        copies.insert(name.to_owned(), copy);
    }

    let path = PathBuf::from(format!("/proc/self/fd/{}", copies[name].as_raw_fd()));
    // The library would panic if `/proc` is not mounted.
    File::open(&path)?;
    Ok(path)
}

#[cfg(not(target_os = "linux"))]
fn copy_in_memory(_name: &str) -> io::Result<PathBuf> {
    Err(io::Error::other("a variable needs Linux"))
}
