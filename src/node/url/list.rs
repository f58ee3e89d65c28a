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
    let bare_list = without_brackets(without_quotes(trim(list)));
    let entries = bare_list.split(|c: char| c == ',' || c.is_whitespace());

    let mut addresses: Vec<Cow<'_, str>> = Vec::new();
    let mut last_url: Option<LastUrl> = None;
    for entry in entries.map(unquote).filter(|entry| !entry.is_empty()) {
        let index = addresses.len();
        check_length(entry).map_err(|error| (index, error))?;
        if is_comment(entry) {
            return Err((index, NO_COMMENTS.into()));
        }

        if scheme(entry).is_some() {
            last_url = Some(LastUrl { index, has_query_password: entry.contains("pass=") });
        } else if let Some(last) = last_url {
            let url = &mut addresses[last.index];
            let refuse = |error| (last.index, error);
            if may_be_rest_of_password(entry, url, last) {
                let cure = "otherwise start the next address with redis://";
                return Err(refuse(format!("{SEPARATORS}; {cure}")));
            }
            if group_seeds(url).is_some() {
                add_seed(url, entry).map_err(refuse)?;
                continue;
            }
        }

        addresses.push(entry.into());
    }
    Ok(addresses)
}

/// The last address with a scheme, which an entry without one may continue.
#[derive(Clone, Copy)]
struct LastUrl {
    index: usize,
    has_query_password: bool,
}

/// Strips only quotes that enclose the whole list. In `"a","b"` they belong to the entries.
fn without_quotes(list: &str) -> &str {
    let inner = unquote(list);
    let is_quote_repeated = list.chars().next().is_some_and(|quote| inner.contains(quote));
    if is_quote_repeated { list } else { inner }
}

/// Strips the brackets of an array, but not those of an IPv6 address.
fn without_brackets(list: &str) -> &str {
    let Some(inner) = list.strip_circumfix('[', ']') else { return list };
    let first_bracketed = inner.split(']').next().unwrap_or_default();
    if is_ip(first_bracketed) { list } else { inner }
}

/// What follows the scheme, if that is a group's.
fn group_seeds(url: &str) -> Option<&str> {
    let (scheme, rest) = scheme(url)?;
    Mode::of(&scheme.to_ascii_lowercase()).map(|_| rest)
}

/// Whether a separator in the password of `url` may have cut `entry` off. A group's last seed can
/// have an `@` in its options.
fn may_be_rest_of_password(entry: &str, url: &str, last: LastUrl) -> bool {
    let server = match group_seeds(url) {
        Some(_) => entry.split('?').next().unwrap_or_default(),
        None => entry,
    };
    last.has_query_password || server.contains('@')
}

fn add_seed(url: &mut Cow<'_, str>, seed: &str) -> Result<(), String> {
    let seeds = group_seeds(url).unwrap_or_default();
    if seeds.trim_start_matches('/').contains(['/', '?', '#']) {
        return Err(format!(
            "write all seeds of a group before the path and the options, and start another node \
             with redis://; {SEPARATORS}"
        ));
    }
    url.to_mut().extend([",", seed]);
    check_length(url)
}
