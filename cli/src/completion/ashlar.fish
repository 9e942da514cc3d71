# Fish completion for ashlar.

function __ashlar_complete
    set -l words (commandline --current-process --tokenize --cut-at-cursor)
    set -l current (commandline --current-token --cut-at-cursor)
    set -l program (string replace --regex '^~' $HOME -- $words[1])
    set -l candidates ($program complete -- $words "$current" 2>/dev/null)
    if test "$candidates" = :files
        # Fish completes paths for a command that it does not know.
        complete --do-complete "__ashlar_path $current"
    else
        string join \n -- $candidates
    end
end

complete --command ashlar --no-files --arguments '(__ashlar_complete)'
