# fish completion for kopsrun
function __kopsrun_complete
    set -l program (commandline -opc)[1]
    $program __complete -- (commandline -cp | string collect) 2>/dev/null
    and return
    set -l parts (commandline -ct | string match -r -- '^(--[^=]*=|)(.*)')
    string join \n -- "$parts[2]"(__fish_complete_path "$parts[3]")
end
complete -c kopsrun -f -a '(__kopsrun_complete)'
