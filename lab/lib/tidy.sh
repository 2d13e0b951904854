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
      "$(kubernetes_store)" | */templates/*-"$(recipe)"-* | "$(image_dir)" | "$(image_dir debian13)") ;;
      "$STORE"/images/*) ! image_unused "$dir" || rm -rf --one-file-system "$dir" ;;
      *) grep -qsF "$dir/" "$LABS"/*/hosts/*/template || rm -rf --one-file-system "$dir" ;;
    esac
  done
  free=$(df --output=avail -BG "$STORE" | tail -1 | tr -dc 0-9)
  echo "lab: $free GB are free in $STORE"
  [ "$free" -ge "$SPACE_FOR_TESTS" ] || die "tests need $SPACE_FOR_TESTS GB; \`make clean-lab\` removes all that the lab keeps"
}
