# Paperless-ngx: an archive of scanned documents. Sign
# in as admin.
# It imports what appears in ./consume, which can be on
# your NAS.
services:
  paperless:
    image: ghcr.io/paperless-ngx/paperless-ngx:latest
    restart: unless-stopped
    environment:
      PAPERLESS_ADMIN_USER: admin
      PAPERLESS_ADMIN_PASSWORD: ${ADMIN_PASSWORD:?}
      PAPERLESS_SECRET_KEY: ${SECRET_KEY:?}
      PAPERLESS_URL: ${MILLPOND_URL:-}
      PAPERLESS_REDIS: redis://broker:6379
      PAPERLESS_DBENGINE: postgresql
      PAPERLESS_DBHOST: db
      PAPERLESS_DBPASS: ${DATABASE_PASSWORD:?}
      # A share does not announce new files.
      PAPERLESS_CONSUMER_POLLING_INTERVAL: 30
    ports: ["8000:8000"]
    volumes:
      - data:/usr/src/paperless/data
      - media:/usr/src/paperless/media
      - ./consume:/usr/src/paperless/consume
    depends_on: [broker, db]
  broker:
    image: valkey/valkey:9-alpine
    restart: unless-stopped
    volumes: [broker:/data]
  db:
    image: postgres:18
    restart: unless-stopped
    environment:
      POSTGRES_DB: paperless
      POSTGRES_USER: paperless
      POSTGRES_PASSWORD: ${DATABASE_PASSWORD:?}
    volumes: [database:/var/lib/postgresql]
volumes:
  broker:
  data:
  database:
  media:
