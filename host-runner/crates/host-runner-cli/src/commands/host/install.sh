# Arguments: DIR METHOD SHA256 VERSION MEMORY PACKAGE…
# Runs the agent's installation script in DIR with root's rights, and words its progress.
dir=$1 method=$2 digest=$3 version=$4
shift 4
sudo=sudo
[ "$(id -u)" -ne 0 ] || sudo=
$sudo sh "$dir/script" "$method" "$dir/agent.deb" "$digest" "$version" "$(id -un)" "$@" | {
  status=1
  while read -r _ kind rest; do
    case $kind in
      step) echo "step: $rest" ;;
      said) echo "  $rest" ;;
      lacks) echo "cannot install: $rest" ;;
      failed) echo "failed: $rest" ;;
      done) status=0 ;;
    esac
  done
  rm -rf "$dir"
  exit "$status"
}
