# Pushes $registry/uname:1 for x86-64 and ARM: a web server that answers with its architecture.
mkdir amd64 arm64
cp /bin/busybox amd64
ssh pi cat /bin/busybox >arm64/busybox
umoci init --layout uname
entries=
for platform in amd64 arm64; do
  tar -C $platform --mode=755 -cf layer.tar busybox
  umoci new --image uname:$platform
  umoci raw add-layer --image uname:$platform layer.tar
  umoci config --image uname:$platform --architecture $platform --config.cmd=/busybox --config.cmd=sh --config.cmd=-c \
    --config.cmd='/busybox uname -m >index.html && exec /busybox httpd -f'
  skopeo copy -q --preserve-digests --dest-tls-verify=false oci:uname:$platform "docker://$registry/uname:$platform"
  skopeo inspect --raw oci:uname:$platform >manifest
  entries=${entries:+$entries,}$(printf '{"mediaType": "application/vnd.oci.image.manifest.v1+json", "digest": "sha256:%.64s",
    "size": %s, "platform": {"os": "linux", "architecture": "%s"}}' "$(sha256sum manifest)" "$(wc -c <manifest)" $platform)
done
curl -fsS -X PUT -H 'Content-Type: application/vnd.oci.image.index.v1+json' "http://$registry/v2/uname/manifests/1" \
  -d "{\"schemaVersion\": 2, \"manifests\": [$entries]}"
