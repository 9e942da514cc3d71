#compdef ashlar

_ashlar() {
    local -a candidates
    local program=${(Q)words[1]/#\~/$HOME}
    candidates=(${(f)"$($program complete -- "${(@Q)words[1,CURRENT-1]}" "${(Q)PREFIX}" 2>/dev/null)"})
    if [[ $candidates[1] == :files ]]; then
        compset -P 1 '--*='
        _files
    else
        candidates=("${(@)candidates//:/\\:}")
        candidates=("${(@)candidates/$'\t'/:}")
        _describe ashlar candidates
    fi
}

# When this file is autoloaded from $fpath, it is itself the first call of the function.
if [[ $funcstack[1] == _ashlar ]]; then
    _ashlar "$@"
else
    compdef _ashlar ashlar
fi
