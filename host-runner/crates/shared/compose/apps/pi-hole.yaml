# Pi-hole: a DNS server that blocks advertisements. Sign
# in at /admin.
# Clients need port 53 at a fixed address, so give the
# app an address of its own on the LAN (--lan).
x-millpond: { web_port: 8080 }
services:
  pihole:
    image: pihole/pihole:latest
    restart: unless-stopped
    environment:
      FTLCONF_webserver_api_password: ${ADMIN_PASSWORD:?}
      FTLCONF_dns_listeningMode: ALL
      FTLCONF_webserver_domain: ${MILLPOND_HOST_NAME:-pi.hole}
    ports: ["8080:80", "53:53", "53:53/udp"]
    volumes: [config:/etc/pihole]
volumes:
  config:
