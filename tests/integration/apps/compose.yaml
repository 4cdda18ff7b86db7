# Neither container has a restart policy, so only Millpond starts them after a failover.
services:
  db:
    image: ${REGISTRY}/postgres
    user: postgres
    command: [/bin/sh, /start-db.sh]
    environment: &environment
      PGHOST: db
      PGUSER: postgres
      PGPASSWORD: ${DB_PASSWORD:?}
    volumes: [data:/data, ./start-db.sh:/start-db.sh:ro]
    stop_signal: SIGINT
    healthcheck:
      test: psql -c 'select 1'
      interval: 20s
      start_period: 10m
  web:
    image: ${REGISTRY}/web
    command: [/bin/sh, /start.sh]
    environment: *environment
    ports: ["8080:80"]
    stop_signal: SIGKILL
    depends_on:
      db: { condition: service_healthy }
volumes:
  data:
