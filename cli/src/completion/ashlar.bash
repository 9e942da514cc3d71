# Bash completion for ashlar.

_ashlar() {
    local line=${COMP_LINE:0:COMP_POINT} words=() word rest candidate

    # Bash also splits words at '@', ':' and '='. Join the pieces that have no space between them.
    for word in "${COMP_WORDS[@]:0:COMP_CWORD+1}"; do
        rest=${line#"${line%%[![:space:]]*}"}
        [[ $rest == "$line" && ${#words[@]} -gt 0 ]] || words+=("")
        word=${rest:0:${#word}}
        line=${rest:${#word}}
        words[-1]+=${word//[\"\'\\]/}
    done

    # Bash replaces only the last piece, which is $2.
    local kept=${words[-1]%"$2"}
    COMPREPLY=()
    while IFS=$'\t' read -r candidate _; do
        if [[ $candidate == :files ]]; then
            compopt -o default
        else
            COMPREPLY+=("${candidate#"$kept"}")
        fi
    done < <("${1/#\~/$HOME}" complete -- "${words[@]}" 2>/dev/null)
}

complete -F _ashlar ashlar
