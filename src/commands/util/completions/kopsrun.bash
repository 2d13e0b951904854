# bash completion for kopsrun
_kopsrun() {
  local candidates line
  COMPREPLY=()
  if ! candidates=$("${1/#\~/$HOME}" __complete -- "${COMP_LINE:0:COMP_POINT}" "$2" 2>/dev/null); then
    compopt -o default 2>/dev/null
    return 0
  fi
  while IFS= read -r line; do
    [[ -z $line ]] || COMPREPLY+=("${line%%$'\t'*}")
  done <<<"$candidates"
}
complete -F _kopsrun kopsrun
