//! `redquorum completions`: shell completion scripts.

use clap_complete::Shell;

/// Makes bash complete the words after `run … --` as a command line of their own.
const AFTER_DASHES: &str = r#"
_redquorum_or_command() {
    local at
    for ((at = 2; at < COMP_CWORD; at++)); do
        [[ ${COMP_WORDS[at]} == -- && " ${COMP_WORDS[*]:1:at} " == *" run "* ]] || continue
        if declare -F _command_offset >/dev/null; then
            _command_offset $((at + 1))
        elif ((COMP_CWORD == at + 1)); then
            COMPREPLY=($(compgen -c -- "${COMP_WORDS[COMP_CWORD]}"))
        else
            COMPREPLY=($(compgen -f -- "${COMP_WORDS[COMP_CWORD]}"))
        fi
        return
    done
    _redquorum "$@"
}
complete -F _redquorum_or_command -o bashdefault -o default redquorum
"#;

/// Makes zsh complete the words after `run … --` as a command line of their own. It replaces the
/// first line of the generated function.
const AFTER_DASHES_IN_ZSH: &str = r#"_redquorum() {
    local at=${words[(i)--]}
    if (( at < CURRENT )) && [[ " ${words[1,at]} " == *" run "* ]]; then
        shift $at words
        (( CURRENT -= at ))
        _normal
        return
    fi
"#;

/// Makes fish complete the words after `run … --` as a command line of their own.
const AFTER_DASHES_IN_FISH: &str = r#"
function __redquorum_command
    set -l words (commandline -opc)
    set -l at (contains -i -- -- $words)
    complete -C (string join ' ' -- (string escape -- $words[(math $at + 1)..]) (commandline -ct))
end
complete -c redquorum -n "contains -- -- (commandline -opc)" -x -a "(__redquorum_command)"
"#;

/// The completions for a shell.
pub fn script(mut cli: clap::Command, shell: Shell) -> Vec<u8> {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut cli, "redquorum", &mut text);
    match shell {
        Shell::Bash => text.extend(AFTER_DASHES.bytes()),
        Shell::Fish => text.extend(AFTER_DASHES_IN_FISH.bytes()),
        Shell::Zsh => {
            let all = String::from_utf8_lossy(&text);
            text = all.replacen("_redquorum() {\n", AFTER_DASHES_IN_ZSH, 1).into_bytes();
        }
        _ => {}
    }
    text
}
