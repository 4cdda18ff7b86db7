# Jellyfin: a media server. The first visitor sets it up.
# Put ./media on your NAS, and map /dev/dri to a GPU for
# transcoding.
services:
  jellyfin:
    image: jellyfin/jellyfin:latest
    restart: unless-stopped
    environment:
      JELLYFIN_PublishedServerUrl: ${MILLPOND_URL:-}
    ports: ["8096:8096"]
    volumes: [config:/config, cache:/cache, ./media:/media]
    devices: [/dev/dri]
volumes:
  config:
  cache:
