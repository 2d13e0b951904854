# What fills a disk from run to run: labs of tests that were interrupted, and what older versions of the lab's recipes made.

# In GB.
SPACE_FOR_TESTS=10

tidy() {
  local dir free
  for dir in "$LABS"/{test,template}-*/; do
    # The network of a lab ends with the machine, its disks don't.
    [ ! -d "$dir" ] || [ -e "/run/netns/lab.$(basename "$dir")" ] || LAB=$(basename "$dir") "$HERE/lab" down
  done
  # Another clone may use another version at this moment.
  for dir in $(find "$STORE"/{templates,kubernetes,images} -mindepth 1 -maxdepth 1 -mmin +120 2>/dev/null); do
    case $dir in
      "$(kubernetes_store)" | */templates/*-"$(recipe)"-* | "$(image_dir)") ;;
      "$STORE"/images/*) each image_dir debian13 $OTHER_SYSTEMS | grep -xF "$dir" >/dev/null || ! image_unused "$dir" || rm -rf --one-file-system "$dir" ;;
      *) remove_if_unused "$dir" ;;
    esac
  done
  # The templates of make test-full alone can fill the space. They are made again when needed; those that were used longest ago go first.
  while read -r _ dir && [ "$(free_space)" -lt "$SPACE_FOR_TESTS" ]; do
    remove_if_unused "$dir"
  done < <(find "$STORE/templates" -mindepth 1 -maxdepth 1 -type d -mmin +10 -printf '%T@ %p\n' 2>/dev/null | sort -n)
  free=$(free_space)
  echo "lab: $free GB are free in $STORE"
  [ "$free" -ge "$SPACE_FOR_TESTS" ] || die "tests need $SPACE_FOR_TESTS GB; \`make clean-lab\` removes all that the lab keeps"
}

remove_if_unused() { grep -qsF "$1/" "$LABS"/*/hosts/*/template || rm -rf --one-file-system "$1"; }

# In GB.
free_space() { df --output=avail -BG "$STORE" | tail -1 | tr -dc 0-9; }
