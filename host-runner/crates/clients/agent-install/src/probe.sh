# Probes a host before the agent is installed. Changes nothing. Prints one NAME=VALUE per line.
LC_ALL=C PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
export LC_ALL PATH
tell() { printf '%s=%s\n' "$1" "$2"; }
has() { command -v "$1" >/dev/null 2>&1; }

tell system "$(uname -s)"
# A Raspberry Pi can have a 64-bit kernel under a 32-bit system.
tell arch "$(uname -m)$([ "$(getconf LONG_BIT 2>/dev/null)" != 32 ] || echo ' (32-bit system)')"
tell user "$(id -un)"
tell uid "$(id -u)"
tell now "$(date +%s)"
[ ! -r /etc/os-release ] || (. /etc/os-release && tell os "${PRETTY_NAME:-$NAME}")
tell libc "$(getconf GNU_LIBC_VERSION 2>/dev/null)"
tell threads "$(getconf _NPROCESSORS_ONLN 2>/dev/null)"
tell memory "$(sed -n 's/^MemTotal: *\([0-9]*\) kB$/\1/p' /proc/meminfo)"
tell disk "$(df -Pk /var/lib 2>/dev/null | sed -n '$s/^.* \([0-9][0-9]*\)  *[0-9]*% .*$/\1/p')"
tell home_disk "$(df -Pk "$HOME" 2>/dev/null | sed -n '$s/^.* \([0-9][0-9]*\)  *[0-9]*% .*$/\1/p')"
! grep -qwE 'vmx|svm' /proc/cpuinfo || tell virtualization yes
[ "$(uname -m)" != aarch64 ] || [ ! -e /dev/kvm ] || tell virtualization yes
[ ! -d /run/systemd/system ] || tell systemd yes
! { has apt-get && has dpkg; } || tell debian yes
! has dnf || tell dnf yes
! has ip || ip -o addr show scope global 2>/dev/null | sed -n 's/^[0-9]*: *\([^ ]*\) *inet6* \([^ ]*\) .*$/address=\1 \2/p'

# An existing system-wide agent.
for program in /usr/local/bin/host-runner /usr/bin/host-runner; do
  if [ -x "$program" ]; then
    tell agent "$("$program" --version 2>/dev/null)"
    break
  fi
done
# An existing per-user agent.
[ ! -x "$HOME/.local/share/host-runner/current/bin/host-runner" ] || tell own_agent yes
! has systemctl || ! systemctl cat host-runner.service >/dev/null 2>&1 || tell unit yes
[ ! -S /run/host-runner/api.sock ] || tell socket "$([ -w /run/host-runner/api.sock ] && echo open || echo closed)"

# Whether the user can gain root privileges.
if has sudo; then
  if sudo -n true 2>/dev/null; then tell sudo free; else tell sudo password; fi
fi

# Other hypervisors and container runtimes, and the memory of their running VMs.
[ ! -d /etc/pve ] || tell neighbour proxmox
[ ! -S /run/libvirt/libvirt-sock ] || tell neighbour libvirt
[ ! -d /var/lib/incus ] || tell neighbour incus
[ ! -d /var/snap/lxd ] || tell neighbour lxd
[ ! -e /proc/xen/capabilities ] || tell neighbour xen
[ ! -e /dev/vboxdrv ] || tell neighbour virtualbox
[ ! -S /run/docker.sock ] || tell neighbour docker
for process in /proc/[0-9]*; do
  case $(cat "$process/comm" 2>/dev/null) in
    # Skip Millpond's own guests, identified by the name of their QMP socket.
    qemu-* | kvm) grep -qa 'id=qmp,path=qmp.sock' "$process/cmdline" || tr '\0' '\n' <"$process/cmdline" 2>/dev/null | sed -n '/^-m$/{n;s/^/guest=/p;q;}' ;;
  esac
done

# Missing files that are needed to run guests.
for file in "$@"; do
  [ -e "$file" ] || tell missing "$file"
done
tell end yes
