# Nextcloud: files, calendars and contacts. Sign in as
# admin.
# Without a published name, set NEXTCLOUD_HOST_NAMES to
# the names or addresses at which you open it, separated
# by spaces.
# Nextcloud cannot skip a major version, so raise
# NEXTCLOUD_VERSION by one at a time.
services:
  nextcloud:
    image: &image nextcloud:${NEXTCLOUD_VERSION:-34}-apache
    restart: unless-stopped
    environment:
      POSTGRES_HOST: db
      <<: &database
        POSTGRES_DB: nextcloud
        POSTGRES_USER: nextcloud
        POSTGRES_PASSWORD: ${DATABASE_PASSWORD:?}
      NEXTCLOUD_ADMIN_USER: admin
      NEXTCLOUD_ADMIN_PASSWORD: ${ADMIN_PASSWORD:?}
      HOST_NAMES: ${MILLPOND_HOST_NAME:-} ${NEXTCLOUD_HOST_NAMES:-}
      OVERWRITECLIURL: ${MILLPOND_URL:-}
      TRUSTED_PROXIES: ${MILLPOND_URL:+10.0.0.0/8}
      APACHE_DISABLE_REWRITE_IP: 1
    configs:
      - source: host-names
        target: /docker-entrypoint-hooks.d/before-starting/host-names.sh
        mode: 0555
    ports: ["8080:80"]
    volumes: [files:/var/www/html]
    depends_on:
      db: { condition: service_healthy }
    healthcheck:
      test: curl -fsS http://localhost/status.php | grep -q '"installed":true,"maintenance":false'
  cron:
    image: *image
    restart: unless-stopped
    entrypoint: /cron.sh
    volumes: [files:/var/www/html]
    depends_on: [nextcloud]
  db:
    image: postgres:17-alpine
    restart: unless-stopped
    environment: *database
    volumes: [database:/var/lib/postgresql/data]
    healthcheck:
      test: pg_isready -h localhost -U nextcloud
      interval: 10s
      start_period: 2m
configs:
  host-names:
    # The image reads its own list only at the installation.
    content: |
      #!/bin/sh -ef
      index=50
      for name in $$HOST_NAMES; do
        php /var/www/html/occ config:system:set trusted_domains $$index --value "$$name"
        index=$$((index + 1))
      done
volumes:
  files:
  database:
