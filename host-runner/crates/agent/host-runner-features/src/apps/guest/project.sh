# Deploys a project. A job first writes it to `staged` in its own directory, which is in memory.
# JobFailure in mod.rs has the exit statuses from 64 on.

# Writes the text $2 to the file $1 of the project that is being deployed. $3 is the digest of the text.
stage() {
  mkdir -p "$(dirname "staged/$1")"
  printf %s "$2" >"staged/$1"
  [ "$(sha256sum <"staged/$1")" = "$3  -" ] || { echo "$1 was damaged on its way; deploy again" && exit 1; }
  case $2 in '#!'*) chmod +x "staged/$1" ;; esac
}

# Gives the staged file $1 the owner $2 and the mode $3. A directory, whose path ends in a slash, is created.
stage_attributes() {
  case $1 in */) mkdir -p "staged/files/$1" ;; esac
  # The user may have removed the file in a form.
  [ -e "staged/files/$1" ] || return 0
  chown "$2" "staged/files/$1"
  chmod "$3" "staged/files/$1"
}

override() { printf '%s\n' "$1" >>staged/override.yaml; }

override_if() { [ ! -e "$1" ] || override "$2"; }

override_unless() { [ -e "$1" ] || override "$2"; }

# Completes the staged `compose`, for a project that declares the name $1. $2 has the options that select its files.
stage_command() {
  name=$(project_name "$1")
  [ "$name" = app ] || echo "$name" >staged/name

  options=$2
  # shellcheck disable=SC2016
  [ ! -e staged/override.yaml ] || options=$options' --file "${0%/*}/override.yaml"'
  printf 'exec /usr/bin/docker compose --project-name %s %s "$@"\n' "$name" "$options" >>staged/compose
}

# Creates the network or volume ($1) named $2, which Compose expects to exist.
create_external() {
  docker "$1" inspect -- "$2" >/dev/null 2>&1 || docker "$1" create -- "$2" >/dev/null
}

# Prints the digests of the files in the directory $1 that its input names, if they exist. Names and lines end in NUL.
digest_files() {
  (cd "$1" && xargs -0r sha256sum -z --) 2>/dev/null | sort -z
}

digest_tree() {
  (cd "$1" && find . -type f -print0) | digest_files "$1"
}

# Copies the entries that its input names from the directory $1 to the project. Further arguments are options of tar.
copy_entries() {
  from=$1
  shift
  tar -C "$from" -cf - --null --no-recursion -T - | tar -C $root/project -xpf - --numeric-owner "$@"
}

# Prints the directory with the archive of the project in $1, or nothing if it has none.
archive_of() {
  [ ! -e "$1/archive" ] || echo "$root/archives/$(cat "$1/archive")"
}

# Deletes the archives that neither the applied project nor the staged one uses.
prune_archives() {
  for path in "$root"/archives/* "$root"/archives/.millpond-*; do
    case ${path%.tar} in "$(archive_of staged)" | "$(archive_of $root/applied)") ;; *) rm -rf "$path" ;; esac
  done
}

unpack_archive() {
  archive=$(archive_of staged)
  [ ! -d "$archive" ] || return 0
  [ "$(sha256sum <"$archive.tar")" = "${archive##*/}  -" ] || { rm "$archive.tar" && echo 'the archive is damaged; deploy again' && exit 1; }

  rm -rf "$archive.new"
  mkdir -p "$archive.new/files"
  tar -C "$archive.new/files" -xpf "$archive.tar" --numeric-owner
  digest_tree "$archive.new/files" >"$archive.new/digests"

  sync -f $root
  mv "$archive.new" "$archive"
  rm "$archive.tar"
}

# Writes the digests of all files that were last deployed to `deployed`, and the staged archive's other files to `changed`.
compare_archive() {
  previous=$(archive_of $root/applied)
  {
    [ -z "$previous" ] || cat "$previous/digests"
    [ ! -d $root/applied/files ] || digest_tree $root/applied/files
  } | sort -z >deployed
  comm -z -23 "$(archive_of staged)/digests" deployed | cut -z -c 67- >changed
}

# An archive can have a database, which must never be mixed with the one that the app has written since.
refuse_conflicts() {
  compare_archive
  sort -z deployed "$(archive_of staged)/digests" >known
  digest_files $root/project <changed | comm -z -23 - known >conflicts
  [ -s conflicts ] || return 0

  echo 'Both the app and the project have changed:'
  head -z -n 10 conflicts | cut -z -c 67- | tr '\0' '\n'
  exit 67
}

# Copies what is new in the archive. A file that the app has deleted stays deleted.
install_archive() {
  compare_archive
  files=$(archive_of staged)/files
  (cd "$files" && find . -mindepth 1 -type d -print0) | copy_entries "$files" --skip-old-files
  (cd "$files" && find . -type l -print0) | copy_entries "$files"
  copy_entries "$files" <changed
}

list_attributes() {
  find "$1" -mindepth 1 -printf '%m %U:%G %P\n' | sort
}

install_text_files() {
  # Compose reads .env unasked, so unlike other files it goes when the user drops it.
  if [ -f $root/applied/files/.env ] && [ ! -e staged/files/.env ]; then rm -f $root/project/.env; fi

  # A container may have taken over a directory, so only new ones get their mode and owner.
  (cd staged/files && find . -mindepth 1 -type d -print0) | copy_entries staged/files --skip-old-files

  # A container may have changed a mounted file, so only those that the user has changed are replaced.
  (cd staged/files && find . -type f) | while IFS= read -r file; do
    [ -e "$root/project/$file" ] && cmp -s "staged/files/$file" "$root/applied/files/$file" && continue
    # Docker creates a directory in place of a mounted file that is missing.
    rmdir "$root/project/$file" 2>/dev/null || true
    cp -T --preserve=mode,ownership "staged/files/$file" "$root/project/$file"
    cmp "staged/files/$file" "$root/project/$file"
  done

  # The same goes for modes and owners. Version 0.3.0 has not recorded them.
  [ -e $root/applied/files/.millpond-folder.json ] && [ -e staged/files/.millpond-folder.json ] || return 0
  list_attributes $root/applied/files >attributes
  list_attributes staged/files | comm -23 - attributes | while read -r mode owner path; do
    [ -e "$root/applied/files/$path" ] || continue
    chown "$owner" "$root/project/$path"
    chmod "$mode" "$root/project/$path"
  done
}

# Makes the staged project the applied one.
install_project() {
  [ ! -e staged/name ] || [ -s $root/name ] || { cp staged/name $root/name && sync -f $root; }

  mkdir -p $root/project
  [ ! -e staged/archive ] || install_archive
  install_text_files

  # A boot without `applied` would start the containers without their paths.
  rm -rf $root/applied.new $root/applied.old
  cp -a staged $root/applied.new
  sync -f $root
  [ ! -e $root/applied ] || mv $root/applied $root/applied.old
  mv $root/applied.new $root/applied
  rm -rf $root/applied.old
}

# Prints a directory with exactly the files of the project in $1. Those in `project` include all that it ever had.
assemble() {
  archive=$(archive_of "$1")
  [ -n "$archive" ] || { echo "$1/files" && return; }

  rm -rf $root/build
  cp -al "$archive/files" $root/build
  cp -a --remove-destination "$1/files/." $root/build
  echo $root/build
}

# Reads the output of `compose config`. Prints `pulled SERVICE IMAGE` or `built SERVICE IMAGE` for each service.
# A service can use the image that another one builds, which no registry has.
classify_services() {
  awk '
    /^[^ ]/ { section = $1 }
    /^name:/ { project = $2 }
    section != "services:" { next }
    /^  [^ ]/ { service = $1; gsub(/[":]/, "", service); image[service] = project "-" service }
    /^    image:/ { image[service] = $2; gsub(/"/, "", image[service]); sub(/:latest$/, "", image[service]) }
    /^    build:/ { builds[service] }
    END {
      for (service in builds) own[image[service]]
      for (service in image) print (image[service] in own ? "built" : "pulled"), service, image[service]
    }'
}

# Builds on the newest base images. One of them may be the project's own, which cannot be pulled.
rebuild() {
  sh "$source/compose" --progress plain build --pull >"$job/build" 2>&1 && return
  awk '$1 == "built" { sub(/:.*/, "", $3); print $3 ":" }' "$job/services" >"$job/own"
  grep 'ERROR' "$job/build" | grep -qFf "$job/own" || { cat "$job/build" && exit 1; }
  sh "$source/compose" --progress plain build
}

# Prints `same` or `changed`, and a fingerprint of the images that the containers would get now.
compare_images() {
  ids=$(container_ids)
  [ -n "$ids" ] || { echo changed none && return; }
  # shellcheck disable=SC2086
  running=$(docker inspect -f '{{.Image}}' $ids | sort -u)
  # shellcheck disable=SC2086
  pulled=$(docker inspect -f '{{.Config.Image}}' $ids | xargs docker image inspect -f '{{.Id}}' | sort -u)
  [ "$pulled" = "$running" ] && change=same || change=changed
  echo "$change $(echo "$pulled" | sha256sum | cut -c 1-32)"
}

# Checks the project and gets its images, but leaves the running app alone. Its last line is `pulled` or `local`, followed
# by `first` or by the result of compare_images.
pull_images() {
  job=$PWD
  if [ -d staged ]; then
    source=$job/staged
    set -- sh "$source/compose"
    prune_archives
    [ ! -e staged/archive ] || { unpack_archive; refuse_conflicts; }
  else
    [ -e $root/applied ] || { echo 'the app has never been deployed; apply its Compose file again' && exit 1; }
    source=$root/applied
    set -- app-compose
  fi

  configure_sources
  files=$(assemble "$source")
  cd "$files"
  "$@" config >"$job/config" || exit 64
  [ ! -e "$source/boot" ] || sh "$source/boot" check

  classify_services <"$job/config" >"$job/services"
  services=$(awk '$1 == "pulled" { print $2 }' "$job/services")
  origin=pulled
  # shellcheck disable=SC2086
  if [ -n "$services" ] && ! "$@" pull --quiet -- $services; then
    # A change to the project does not need newer images.
    [ "$source" = "$job/staged" ] || exit 1
    awk '$1 == "pulled" { print $3 }' "$job/services" | xargs docker image inspect >/dev/null 2>&1 || exit 1
    origin=local
  fi

  if grep -q '^built' "$job/services"; then
    if [ "$source" = "$job/staged" ]; then "$@" --progress plain build; else rebuild; fi
  fi
  cd "$job"
  rm -rf $root/build

  # Images that were pulled earlier, but never deployed.
  docker image prune --force >/dev/null || true
  [ -e $root/applied ] || { echo "$origin first" && return; }
  comparison=$(compare_images)
  echo "$origin $comparison"
}

# Unmounts the applied project's paths, if the staged one has others.
release_paths() {
  systemctl stop millpond-app 2>/dev/null || true
  if [ ! -e $root/applied/boot ] || cmp -s staged/boot $root/applied/boot; then return 0; fi

  # A container that restarted now would find an empty mount point.
  container_ids | xargs -r docker stop >/dev/null
  sh $root/applied/boot release
}

# Waits for at most $1 seconds for the containers that others depend on.
start_containers() {
  limit=$1
  shift
  if [ -d staged ]; then
    configure_boot
    release_paths
    install_project
    # Compose does not notice a change to a mounted file.
    set -- --force-recreate
  fi

  [ ! -e $root/applied/boot ] || sh $root/applied/boot activate
  timeout -v "$limit" app-compose --progress quiet up --detach --remove-orphans "$@"

  # The snapshot has the previous images and files.
  { docker image prune --all --force && docker builder prune --force; } >/dev/null 2>&1 || true
  prune_archives
  sync -f $root
}
