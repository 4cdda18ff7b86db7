# Home Assistant: home automation. The first visitor
# sets it up.
# To let it discover devices, give the app an address of
# its own on the LAN (--lan). Map /dev/ttyUSB0 to a
# Zigbee or Z-Wave stick.
x-millpond: { web_port: 8123 }
services:
  # Home Assistant refuses requests from a proxy that its
  # stored settings do not name. In configuration.yaml,
  # they would be undone after five minutes.
  setup:
    image: &image ghcr.io/home-assistant/home-assistant:stable
    entrypoint: [sh, -ec]
    command:
      - |
        [ -e /config/configuration.yaml ] || python3 -m homeassistant --script ensure_config --config /config
        python3 - <<'END'
        import json, pathlib, re, sys

        def replace(path, text, mode):
            draft = path.with_name(path.name + ".new")
            draft.write_text(text, "utf-8")
            draft.chmod(mode)
            draft.replace(path)

        # Millpond 0.4.0 wrote this section. It stays if you have added to it.
        section = "\nhttp:\n  use_x_forwarded_for: true\n  trusted_proxies: [10.0.0.0/8, 127.0.0.1]\n"
        yaml_path = pathlib.Path("/config/configuration.yaml")
        old_yaml = yaml_path.read_text("utf-8")
        yaml = re.sub(re.escape(section) + r"(?!(\n|#.*\n)*[ \t])", "", old_yaml)

        path = pathlib.Path("/config/.storage/http")
        store = {"key": "http", "version": 2, "minor_version": 1, "data": {
            "stable": {
                "server_port": 8123,
                "cors_allowed_origins": ["https://cast.home-assistant.io"],
                "ip_ban_enabled": True,
                "login_attempts_threshold": -1,
                "ssl_profile": "modern",
                "use_x_frame_options": True,
            },
            "pending": None,
            "yaml_migration_done": "\nhttp:" not in "\n" + yaml,
        }}
        try:
            store = json.loads(path.read_text("utf-8"))
        except FileNotFoundError:
            path.parent.mkdir(exist_ok=True)
        except ValueError:
            sys.exit()  # Home Assistant sets a damaged file aside.
        if store.get("version") != 2:
            sys.exit()  # Home Assistant converts it, with its proxies.

        data = store["data"]
        if not data["stable"].get("trusted_proxies"):
            data["stable"].update(use_x_forwarded_for=True, trusted_proxies=["10.0.0.0/8", "127.0.0.1/32"])
            changes = {key for key, value in (data["pending"] or {}).items() if value != data["stable"].get(key)}
            if changes <= {"created_at", "error", "error_message"}:
                data["pending"] = None
            replace(path, json.dumps(store, indent=2), 0o600)
        if yaml != old_yaml:
            replace(yaml_path, yaml, yaml_path.stat().st_mode)
        END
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
