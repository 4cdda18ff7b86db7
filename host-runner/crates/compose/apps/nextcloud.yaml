# Nextcloud: files, calendars and contacts. Sign in on
# port 8080 as admin.
# NEXTCLOUD_HOST_NAMES lists the names or addresses at
# which you open it, separated by spaces.
# Nextcloud cannot skip a major version, so raise the
# tag by one at a time.
services:
  nextcloud:
    image: &image nextcloud:32-apache
    restart: unless-stopped
    environment:
      POSTGRES_HOST: db
      <<: &database
        POSTGRES_DB: nextcloud
        POSTGRES_USER: nextcloud
        POSTGRES_PASSWORD: ${DATABASE_PASSWORD:?}
      NEXTCLOUD_ADMIN_USER: admin
      NEXTCLOUD_ADMIN_PASSWORD: ${ADMIN_PASSWORD:?}
      NEXTCLOUD_TRUSTED_DOMAINS: ${NEXTCLOUD_HOST_NAMES:?}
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
volumes:
  files:
  database:
