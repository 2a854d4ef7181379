# One image for all nodes. Certificates are mounted at /app/certs.
FROM node:24-slim AS build
WORKDIR /app
COPY package*.json *.tgz ./
RUN npm ci
COPY tsconfig.json ./
COPY src src
COPY page page
RUN npm run build && npm prune --omit=dev

FROM node:24-slim
WORKDIR /app
# This file keeps its mode from your machine, which may let only its owner read it.
COPY --from=build --chown=1000 /app/package.json ./
COPY --from=build /app/node_modules node_modules
COPY --from=build /app/dist dist
COPY --from=build /app/dist-page dist-page
# Mount the folder that all nodes share here. A new volume of Docker takes this owner.
RUN install -d -o 1000 .data
# All nodes join through the name "cluster", which stands for all of them.
ENV NODE_ENV=production SEED=cluster:4001 LISTEN=[::]:4001 RPCNET_ADMIN=[::]:9700 HTTP_HOST=::
# The user "node", who must be able to read the key. Kubernetes needs the number for runAsNonRoot.
USER 1000
# Not npm start, which would keep SIGTERM from the node.
ENTRYPOINT ["node"]
CMD ["dist/worker.js"]
