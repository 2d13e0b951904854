#compdef kopsrun

_kopsrun() {
  local output line
  local -a candidates
  if ! output=$(${~words[1]} __complete -- "${words[1,CURRENT-1]} $QIPREFIX$PREFIX" 2>/dev/null); then
    compset -P '--*='
    _files
    return
  fi
  for line in ${(f)output}; do
    candidates+=("${${line%%$'\t'*}//:/\\:}${${line#*$'\t'}:+:${line#*$'\t'}}")
  done
  _describe kopsrun candidates
}

if [[ $funcstack[1] == _kopsrun ]]; then
  _kopsrun "$@"
else
  compdef _kopsrun kopsrun
fi
