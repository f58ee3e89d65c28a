//! Splits a list of addresses, as people write one in a variable or a file.

use std::borrow::Cow;

use super::syntax::{
    NO_COMMENTS, SEPARATORS, check_length, is_comment, is_ip, scheme, trim, unquote,
};
use crate::node::topology::Mode;

/// Splits a list at commas and white space. Quotes, brackets and empty entries are dropped, and the
/// seeds of a group stay together.
///
/// If a separator may have cut a password in two, returns the index of that address and the error.
pub(crate) fn split_list(list: &str) -> Result<Vec<Cow<'_, str>>, (usize, String)> {
    let list = trim(list);
    // Strip only quotes that enclose the whole list. In `"a","b"` they belong to the entries.
    let inner = unquote(list);
    let list =
        if list.chars().next().is_some_and(|quote| inner.contains(quote)) { list } else { inner };
    let inner = list.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let list =
        inner.filter(|inner| !is_ip(inner.split(']').next().unwrap_or_default())).unwrap_or(list);

    let entries = list.split(|c: char| c == ',' || c.is_whitespace());
    let mut addresses: Vec<Cow<'_, str>> = Vec::new();
    // The position of the last address with a scheme, and whether its query has a password.
    let mut last_url: Option<(usize, bool)> = None;
    for entry in entries.map(unquote).filter(|entry| !entry.is_empty()) {
        check_length(entry).map_err(|error| (addresses.len(), error))?;
        if is_comment(entry) {
            return Err((addresses.len(), NO_COMMENTS.into()));
        }

        if scheme(entry).is_some() {
            last_url = Some((addresses.len(), entry.contains("pass=")));
        } else if let Some((start, has_password)) = last_url {
            let refuse = |reason: String| Err((start, reason));
            let url = &mut addresses[start];
            let group =
                scheme(url).filter(|(scheme, _)| Mode::of(&scheme.to_ascii_lowercase()).is_some());
            if has_password
                || entry.split('?').next().is_some_and(|server| server.contains('@'))
                || (group.is_none() && entry.contains('@'))
            {
                return refuse(format!(
                    "{SEPARATORS}; otherwise start the next address with redis://"
                ));
            }

            if let Some((_, rest)) = group {
                if rest.trim_start_matches('/').contains(['/', '?', '#']) {
                    return refuse(format!(
                        "write all seeds of a group before the path and the options, and start \
                         another node with redis://; {SEPARATORS}"
                    ));
                }
                url.to_mut().extend([",", entry]);
                check_length(url).map_err(|error| (start, error))?;
                continue;
            }
        }

        addresses.push(entry.into());
    }
    Ok(addresses)
}
