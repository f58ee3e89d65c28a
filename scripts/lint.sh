#!/usr/bin/env bash
# The static checks of each merge; scripts/test-release.sh has the slower ones. `scripts/lint.sh clippy lua` runs only the named ones.

set -uo pipefail
cd "$(dirname "$0")/.." || exit
. scripts/tools.sh

# A directory of its own, so that it can run beside the tests.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-target}/lint

# All features but one, whose C code takes minutes to compile.
features=$(library_features | grep -vx tls-aws-lc-rs | sed 's|^|redquorum/|' | paste -sd,)

check_format() {
    cargo fmt --all --check
    cargo fmt --check --manifest-path benches/peers/Cargo.toml
    rustfmt --check --edition 2024 benches/previous/main.rs
}

# rustfmt wraps no comments. A table's row, a link's definition and a link on a line of its own cannot be wrapped.
check_comments() {
    local unbreakable='[/!]? +(\||\[[^]]*\]: |\S*\[[^]]*\]\(\S*$)' status=0
    LC_ALL=C.UTF-8 git --no-pager grep --untracked -nP "^(?=.{101})(\s*|.*[;,{] )//(?!$unbreakable)" -- '*.rs' ':!tests/compat/released' ||
        status=$?
    [ $status != 0 ] || echo "Wrap these comments at 100 columns." >&2
    [ $status = 1 ]
}

check_clippy() {
    cargo clippy --locked --workspace --all-targets --features "$features,redquorum-harness/slow" --keep-going -- -D warnings
}

check_rustdoc() {
    RUSTDOCFLAGS="-D warnings" cargo doc --locked --no-deps --features "$features" --package redquorum
}

# redis_features FEATURES: prints what these features of the library enable in the `redis` crate.
redis_features() {
    cargo tree --locked --package redquorum --features "$1" --edges normal --invert redis --depth 0 --format '{f}'
}

check_features() {
    lint_features ""
    # With a second provider compiled in, an application's own use of rustls panics.
    local crates
    crates=$(cargo tree --locked --package redquorum --features tls-aws-lc-rs --edges normal --prefix none)
    [[ $crates == *aws-lc-rs* && $crates != *$'\nring '* ]]
    # Cargo would enable any further feature of `redis` for the application too, and could replace its TLS library.
    [[ $(redis_features "$(library_features | paste -sd,)") == aio,bytes,script,tokio-comp ]]
}

check_dependencies() {
    need cargo-deny
    cargo deny --log-level error --workspace check bans licenses sources
}

# Not a step of a merge, since advisories change without a commit.
check_advisories() {
    need cargo-deny
    cargo fetch --locked
    cargo deny fetch db || echo "no new database: looking in the one that is there"
    cargo deny --workspace --offline check advisories
}

check_scripts() {
    need shellcheck
    need ruff
    need mypy
    need actionlint
    shellcheck --external-sources .ci/run deploy/sentinel/stop-hook.sh scripts/{bench-docs,bench-peers,bench-previous,compat,compose-test,dependencies,image-test,lint,package,portable,postgres,servers,service,soak,test,test-platforms,test-release,tools}.sh
    ruff check --no-cache --extend-select ANN --line-length 120 tests/compat scripts/{bench_page,mutants,unreached}.py
    mypy --strict --cache-dir /dev/null tests/compat/api.py scripts/{bench_page,mutants,unreached}.py
    actionlint
}

check_lua() {
    local prefix luacheck=(luacheck)
    if ! command -v luacheck >/dev/null; then
        # conda-forge has no luacheck.
        prefix=$(debian_prefix lua-check lua-argparse lua-filesystem lua5.1)
        local modules=$prefix/usr/share/lua/5.1 libraries=("$prefix"/usr/lib/*/lua/5.1)
        export LUA_PATH="$modules/?.lua;$modules/?/init.lua" LUA_CPATH="${libraries[0]}/?.so"
        luacheck=("$prefix/bin/lua5.1" "$prefix/usr/bin/luacheck")
    fi
    "${luacheck[@]}" --quiet src/node/scripts
}

check_deploy() {
    need_promtool
    promtool test rules deploy/prometheus/alerts.test.yml
    local venv=$cache/kubernetes-validate
    if [ ! -x "$venv/bin/kubernetes-validate" ]; then
        python3 -m venv "$venv"
        "$venv/bin/pip" install --quiet kubernetes-validate==1.37.0
    fi
    "$venv/bin/kubernetes-validate" --strict deploy/kubernetes/*.yaml
}

[ $# != 0 ] || set -- format comments clippy rustdoc features dependencies scripts lua deploy
run_steps check "$@"
