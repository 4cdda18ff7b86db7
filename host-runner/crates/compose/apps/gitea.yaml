# Gitea: Git hosting. The first visitor of port 3000
# sets it up.
services:
  gitea:
    image: gitea/gitea:latest
    restart: unless-stopped
    environment:
      GITEA__server__SSH_PORT: 2222
    ports: ["3000:3000", "2222:22"]
    volumes: [data:/data]
    healthcheck:
      test: curl -fsS http://localhost:3000/api/healthz
volumes:
  data:
