# Arguments: DIR SUDO SCRIPT ARGUMENT…
# Runs the agent's installation script, which is in DIR, and words its progress. SUDO is "sudo" or empty.
dir=$1 sudo=$2
shift 2

describe_step() {
  case $1 in
    packages) echo "installing the distribution's packages, which can take minutes; the log is $dir/log" ;;
    agent) echo 'installing the agent' ;;
    start) echo 'starting the agent' ;;
    check) echo 'waiting for the agent to respond' ;;
    *) echo "step: $1" ;;
  esac
}

# Ctrl-C also ends the reader below, before it has removed the upload. The shell runs this after the script has ended.
trap 'rm -rf "$dir"; exit 130' INT

$sudo sh "$@" | {
  status=1
  while read -r _ kind rest; do
    case $kind in
      step) describe_step "$rest" ;;
      said) echo "  $rest" ;;
      lacks) echo "cannot install: $rest" ;;
      failed) echo "failed: $rest" ;;
      done) status=0 ;;
    esac
  done
  rm -rf "$dir"
  exit "$status"
}
