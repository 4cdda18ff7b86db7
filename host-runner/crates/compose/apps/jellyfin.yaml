# Jellyfin: a media server. The first visitor of port
# 8096 sets it up.
# Copy the media to /srv/app/project/media in the
# instance.
services:
  jellyfin:
    image: jellyfin/jellyfin:latest
    restart: unless-stopped
    ports: ["8096:8096"]
    volumes: [config:/config, cache:/cache, ./media:/media]
volumes:
  config:
  cache:
