# Immich: photos and videos from your phones. The first
# visitor sets it up.
# ./library has the photos, and can be on your NAS.
services:
  immich-server:
    image: ghcr.io/immich-app/immich-server:${IMMICH_VERSION:-v3}
    restart: unless-stopped
    environment:
      DB_PASSWORD: ${DATABASE_PASSWORD:?}
    ports: ["2283:2283"]
    volumes: [./library:/data, /etc/localtime:/etc/localtime:ro]
    depends_on: [database, redis]
  immich-machine-learning:
    image: ghcr.io/immich-app/immich-machine-learning:${IMMICH_VERSION:-v3}
    restart: unless-stopped
    volumes: [models:/cache]
  redis:
    image: valkey/valkey:8-bookworm
    restart: unless-stopped
  database:
    image: ghcr.io/immich-app/postgres:14-vectorchord0.4.3-pgvectors0.2.0
    restart: unless-stopped
    environment:
      POSTGRES_DB: immich
      POSTGRES_PASSWORD: ${DATABASE_PASSWORD:?}
      POSTGRES_INITDB_ARGS: --data-checksums
    shm_size: 128mb
    volumes: [database:/var/lib/postgresql/data]
volumes:
  database:
  models:
