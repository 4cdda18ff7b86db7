# Home Assistant: home automation. The first visitor
# sets it up.
# To let it discover devices, give the app an address of
# its own on the LAN (--lan). Map /dev/ttyUSB0 to a
# Zigbee or Z-Wave stick.
x-millpond: { web_port: 8123 }
services:
  # Home Assistant refuses requests from a proxy that its
  # configuration does not name.
  setup:
    image: &image ghcr.io/home-assistant/home-assistant:stable
    entrypoint: [sh, -ec]
    command:
      - |
        [ ! -e /config/configuration.yaml ] || exit 0
        python3 -m homeassistant --script ensure_config --config /config
        printf '\nhttp:\n  use_x_forwarded_for: true\n  trusted_proxies: [10.0.0.0/8, 127.0.0.1]\n' >>/config/configuration.yaml
    volumes: [config:/config]
  home-assistant:
    image: *image
    restart: unless-stopped
    network_mode: host
    cap_add: [NET_ADMIN, NET_RAW]
    volumes: [config:/config, /etc/localtime:/etc/localtime:ro]
    devices: [/dev/ttyUSB0]
    depends_on:
      setup: { condition: service_completed_successfully }
volumes:
  config:
