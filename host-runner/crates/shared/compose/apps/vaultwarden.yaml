# Vaultwarden: a password manager for Bitwarden's
# clients. Invite users at /admin.
# It needs HTTPS, which a published name provides.
# Without one, set VAULT_HOST_NAME to the name or address
# at which you open port 8443. Clients must then trust
# the certificate that this prints:
#   millpondctl app exec vaultwarden https -- \
#     cat /data/caddy/pki/authorities/local/root.crt
x-millpond: { web_port: 8000 }
services:
  vaultwarden:
    image: vaultwarden/server:latest
    restart: unless-stopped
    environment:
      DOMAIN: ${MILLPOND_URL:-https://${VAULT_HOST_NAME:-localhost}:8443}
      ADMIN_TOKEN: ${ADMIN_PASSWORD:?}
      SIGNUPS_ALLOWED: "false"
    ports: ["127.0.0.1:8000:80"]
    volumes: [data:/data]
  https:
    image: caddy:2
    restart: unless-stopped
    ports: ["8443:443"]
    volumes: [certificates:/data]
    configs:
      - { source: caddy, target: /etc/caddy/Caddyfile }
configs:
  caddy:
    content: |
      {
        default_sni ${VAULT_HOST_NAME:-localhost}
      }
      ${VAULT_HOST_NAME:-localhost} {
        tls internal
        reverse_proxy vaultwarden:80 {
          header_up X-Real-IP {remote_host}
        }
      }
volumes:
  data:
  certificates:
