# Vaultwarden: a password manager for Bitwarden's
# clients. It needs HTTPS, which Caddy adds on port
# 8443.
# VAULT_HOST_NAME is the name or address at which you
# open it. Caddy's own CA signs the certificate.
# Invite users at /admin.
services:
  vaultwarden:
    image: vaultwarden/server:latest
    restart: unless-stopped
    environment:
      DOMAIN: https://${VAULT_HOST_NAME:?}:8443
      ADMIN_TOKEN: ${ADMIN_PASSWORD:?}
      SIGNUPS_ALLOWED: "false"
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
        default_sni ${VAULT_HOST_NAME:?}
      }
      ${VAULT_HOST_NAME:?} {
        tls internal
        reverse_proxy vaultwarden:80
      }
volumes:
  data:
  certificates:
