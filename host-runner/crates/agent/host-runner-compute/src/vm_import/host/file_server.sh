# Serves files to the agent with only the tools of BusyBox. See file_server.rs for the protocol.
describe() {
    [ -e "$1" ] || { echo "error missing"; return; }
    [ -r "$1" ] || { echo "error denied"; return; }
    real=$(readlink -f "$1")
    if [ "$(printf '%s\n' "$real" | wc -l)" -ne 1 ]; then
        echo "error missing"
    elif [ -b "$1" ]; then
        printf 'block %s 0 - %s\n' "$(blockdev --getsize64 "$1")" "$real"
    elif [ -f "$1" ]; then
        # ESXi has no tr.
        printf 'file %s %s\n' "$(stat -L -c '%s/%b/%s-%y' "$1" | sed 's/ /_/g; s,/, ,g')" "$real"
    elif [ -d "$1" ]; then
        printf 'folder 0 0 - %s\n' "$real"
    else
        printf 'other 0 0 - %s\n' "$real"
    fi
}

printf '\nmillpond-files-ready\n'
while read -r request first blocks length && IFS= read -r path; do
    if [ "$request" = stat ]; then
        describe "$path"
    else
        echo "data $length"
        # dd reports its statistics on stderr even if it succeeds.
        { report=$(dd if="$path" bs=65536 skip="$first" count="$blocks" 2>&1 >&3); } 3>&1 || {
            printf '%s\n' "$report" | head -n 1 >&2
            exit 1
        }
        echo end
    fi
done
