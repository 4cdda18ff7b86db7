# Pi-hole: a DNS server that blocks advertisements. Sign
# in at /admin on port 8080.
# Clients need port 53 at a fixed address, so give the
# instance a LAN interface.
services:
  pihole:
    image: pihole/pihole:latest
    restart: unless-stopped
    environment:
      FTLCONF_webserver_api_password: ${ADMIN_PASSWORD:?}
      FTLCONF_dns_listeningMode: ALL
    ports: ["8080:80", "53:53", "53:53/udp"]
    volumes: [config:/etc/pihole]
volumes:
  config:
