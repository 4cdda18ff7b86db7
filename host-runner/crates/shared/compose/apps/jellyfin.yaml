# Jellyfin: a media server. The first visitor sets it up.
# Put ./media on your NAS, and map /dev/dri to a GPU for
# transcoding.
services:
  # Unless Jellyfin knows its proxies, every client of a
  # published name counts as local. This enters them once.
  setup:
    image: &image jellyfin/jellyfin:latest
    entrypoint: [sh, -ec]
    command:
      - |
        [ -n "$$MILLPOND_URL" ] && [ ! -e /config/.millpond-proxies ] || exit 0
        mkdir -p /config/config
        file=/config/config/network.xml
        [ -s $$file ] || echo '<NetworkConfiguration><KnownProxies /></NetworkConfiguration>' >$$file
        sed -i 's|<KnownProxies */>|<KnownProxies><string>10.0.0.0/8</string></KnownProxies>|' $$file
        touch /config/.millpond-proxies
    environment:
      MILLPOND_URL: ${MILLPOND_URL:-}
    volumes: [config:/config]
  jellyfin:
    image: *image
    restart: unless-stopped
    environment:
      JELLYFIN_PublishedServerUrl: ${MILLPOND_URL:-}
    ports: ["8096:8096"]
    volumes: [config:/config, cache:/cache, ./media:/media]
    devices: [/dev/dri]
    depends_on:
      setup: { condition: service_completed_successfully }
volumes:
  config:
  cache:
