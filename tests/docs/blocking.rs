//! The blocking API keeps in step with the async one.

use super::*;

/// The async types whose methods need a blocking form.
const TYPES: &str = "Redlock LockRequest ResumeRequest ListRequest OnceRequest Semaphore RwLock Election \
                     LockGuard MultiLockGuard SemaphorePermit ReadGuard Leadership OnceGuard";

/// The public methods in a folder by `Type::name`, each with whether it returns a request.
fn methods(folder: &str) -> BTreeSet<(String, bool)> {
    let (block, method) = (
        regex(r"(?ms)^impl(?:<[^>]*>)? (\w+)(?:<\w+>)? \{$(.*?)^\}"),
        regex(r"pub (?:async )?fn (\w+)([^{;]*)"),
    );
    // These are for the CLI.
    let hidden = regex(r"#\[doc\(hidden\)\]\s+pub ");
    let mut found = BTreeSet::new();
    for path in files(folder, &["rs"]) {
        let source = fs::read_to_string(top().join(path)).expect("a source");
        for block in block
            .captures_iter(&source)
            .filter(|block| TYPES.split(' ').any(|name| *name == block[1]))
        {
            let documented = hidden.replace_all(&block[2], "");
            let methods = method.captures_iter(&documented);
            found.extend(methods.map(|method| {
                (format!("{}::{}", &block[1], &method[1]), method[2].contains("Request"))
            }));
        }
    }
    found
}

#[test]
fn each_async_method_has_the_same_blocking_form_or_a_documented_one() {
    let (asynchronous, blocking) = (methods("src/client"), methods("src/blocking"));
    let module = fs::read_to_string(top().join("src/blocking/mod.rs")).expect("the module");
    let documented = regex(r"(?m)^//! \| `(\w+::\w+)` \|");
    let documented: BTreeSet<_> =
        documented.captures_iter(&module).map(|row| row[1].to_owned()).collect();

    assert!(asynchronous.len() > 60, "{asynchronous:?}");
    assert_eq!(
        asynchronous.difference(&blocking).map(|(name, _)| name.clone()).collect::<BTreeSet<_>>(),
        documented
    );
}
