# Gitea: Git hosting. The first visitor sets it up.
x-millpond: { web_port: 3000 }
services:
  gitea:
    image: gitea/gitea:latest
    restart: unless-stopped
    environment:
      - GITEA__server__SSH_PORT=2222
      # Without a name, Gitea keeps the URL from its setup.
      - ${MILLPOND_URL:+GITEA__server__ROOT_URL=}${MILLPOND_URL:-UNUSED=}
    ports: ["3000:3000", "2222:22"]
    volumes: [data:/data]
    healthcheck:
      test: curl -fsS http://localhost:3000/api/healthz
volumes:
  data:
