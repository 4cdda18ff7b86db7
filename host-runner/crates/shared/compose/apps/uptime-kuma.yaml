# Uptime Kuma: monitoring and status pages. The first
# visitor sets it up.
services:
  uptime-kuma:
    image: louislam/uptime-kuma:2
    restart: unless-stopped
    ports: ["3001:3001"]
    volumes: [data:/app/data]
volumes:
  data:
