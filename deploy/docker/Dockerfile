# Build from the root of the repository: docker build -t flockmq -f deploy/docker/Dockerfile .
# The image is Debian rather than Alpine, because RocksDB needs glibc 2.34.
ARG NODE_IMAGE=node:26-trixie-slim

FROM ${NODE_IMAGE} AS build
WORKDIR /src
COPY package.json package-lock.json ./
# Every dependency ships its binaries in its package, so no install script needs to run.
RUN npm ci --ignore-scripts
COPY tsconfig.json ./
COPY deploy/package deploy/package
COPY src src
RUN npm run build && npm prune --omit=dev --ignore-scripts

FROM ${NODE_IMAGE}
ENV NODE_ENV=production \
    FLOCKMQ_DEFAULT_DATA=/var/lib/flockmq
WORKDIR /opt/flockmq
COPY --from=build /src/package.json ./
COPY --from=build /src/node_modules node_modules
COPY --from=build /src/build build
COPY proto proto
COPY conf conf
COPY LICENSE ./
# A new named volume takes the owner of the directory on which it is mounted.
RUN ln -s /opt/flockmq/build/main.js /usr/local/bin/flockmq \
    && install -d -o node -g node -m 0750 /var/lib/flockmq \
    && install -d -o node -g node -m 0755 /etc/flockmq /var/backups/flockmq
# The user is numeric so that Kubernetes can verify that it is not root.
USER 1000:1000
VOLUME /var/lib/flockmq
# MQTT, MQTT over TLS, MQTT over WebSocket, HTTP, gossip, RPC.
EXPOSE 1883 8883 8083 8091 7946/tcp 7946/udp 7947
# Checks only that the process responds. It does not use /readyz, because restarting a node cannot restore a lost quorum.
# The pid file has the API's URL. Without it, the check tries HTTP and HTTPS. It sends no secret, so it verifies no certificate.
# If you change both the data directory and the API's port, set FLOCKMQ_API_PORT so that the check finds the API.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s --retries=3 \
    CMD ["node", "-e", "const { FLOCKMQ_DEFAULT_DATA: offered, FLOCKMQ_NODE_DATA: data = offered, FLOCKMQ_API_PORT: port = 8091 } = process.env; const urls = [`http://127.0.0.1:${port}`, `https://127.0.0.1:${port}`]; try { urls.unshift(/^http.*/m.exec(fs.readFileSync(`${data}/flockmq.pid`))[0]) } catch {}; const probe = (url = urls.shift() ?? process.exit(1)) => (url.startsWith('https') ? https : http).get(`${url}/healthz`, { rejectUnauthorized: false }, ({ statusCode }) => process.exit(statusCode === 200 ? 0 : 1)).on('error', () => probe()); probe()"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["/opt/flockmq/build/main.js"]
CMD ["start"]
