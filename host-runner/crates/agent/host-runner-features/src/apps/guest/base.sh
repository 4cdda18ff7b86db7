# shellcheck shell=sh
# The guest's side of an app: jobs, and the state of its containers. The host appends setup.sh and project.sh for a job,
# and then the call of one function.
#
#   /srv/app            the data disk
#     docker/           images, containers and volumes
#     project/          the Compose file, its files and the bind mounts
#     paths/            the bind mounts outside the project, under their absolute paths
#     applied/          the project as it was last deployed:
#       files/            its text files
#       archive           the digest of its archive
#       compose           runs Compose with its variables
#       override.yaml     adapts its ports and devices to the guest
#       boot              mounts its paths; see boot.sh
#     archives/DIGEST/  the unchanged files of the archive, and their digests
#     name              Compose's name for the project, unless that is `app`
set -eu
export HOME=/root LC_ALL=C MILLPOND_READS_NAME=1
root=/srv/app
jobs=/run/millpond-app
etc=/etc

# Prints `running`, or a job's exit status and the end of its output. Prints nothing if it has not run since the boot.
job_status() {
  [ -e "$jobs/$1/script" ] || return 0
  if systemctl -q is-active millpond-app-job; then
    echo running
  else
    cat "$jobs/$1/status" 2>/dev/null || echo 1
    tail -c 4000 "$jobs/$1/log" 2>&1 || true
  fi
}

# Runs the script $2 as the job $1, which continues through a migration and a restart of the host's agent.
start_job() {
  stop_job
  rm -rf $jobs
  install -d -m 700 $jobs "$jobs/$1"
  printf %s "$2" >"$jobs/$1/script"
  systemd-run -q --collect --unit millpond-app-job --property DefaultDependencies=no --working-directory "$jobs/$1" \
    sh -c 'timeout -v 2h sh script >log 2>&1; echo $? >status' || { rm -r $jobs && false; }
}

stop_job() {
  systemctl stop millpond-app-job 2>/dev/null || true
}

# Prints Compose's name for the project, which is $1 for a new app. It never changes, because the volumes bear it.
project_name() {
  set -- "$1" $root/docker/volumes/app_*
  if [ -s $root/name ]; then
    cat $root/name
  elif [ -e $root/applied ] || [ -e "$2" ]; then
    echo app
  else
    echo "$1"
  fi
}

container_ids() {
  timeout 20 docker ps -aq --filter "label=com.docker.compose.project=$(project_name app)" --filter label=com.docker.compose.oneoff=False
}

list_containers() {
  [ -e $root/applied ] || return 0
  ids=$(container_ids)
  # shellcheck disable=SC2016,SC2086
  [ -z "$ids" ] || docker inspect --type container --format '{"name": {{json .Name}}, "image": {{json .Config.Image}},
    "service": {{json (index .Config.Labels "com.docker.compose.service")}}, "state": {{json .State.Status}},
    {{with .State.Health}} "health": {{json .Status}}, {{end}} "exit_code": {{.State.ExitCode}}, "restarts": {{.RestartCount}},
    "ports": [{{range $port, $bindings := .NetworkSettings.Ports}}{{if eq $port.Proto "tcp"}}
      {{range $bindings}}{{.HostPort}}, {{end}}{{end}}{{end}} 0]}' $ids
}

has_archive() {
  [ -d "$root/archives/$1" ] || [ -f "$root/archives/$1.tar" ]
}

list_unavailable_shares() {
  [ ! -e $root/applied/boot ] || sh $root/applied/boot list_unavailable
}

# Succeeds while the containers are being started after a boot, for at most ten minutes.
is_booting() {
  [ "$(cut -d . -f 1 /proc/uptime)" -lt 600 ] || return 1
  systemctl -q is-active millpond-app || [ "$(systemctl is-system-running)" = starting ]
}
