# One image for all nodes. Certificates are mounted at /app/certs.
FROM node:24-slim AS build
WORKDIR /app
COPY package*.json *.tgz ./
RUN npm ci
COPY tsconfig.json ./
COPY src src
RUN npm run build && npm prune --omit=dev

FROM node:24-slim
WORKDIR /app
COPY --from=build /app/package.json ./
COPY --from=build /app/node_modules node_modules
COPY --from=build /app/dist dist
# All nodes join through the name "cluster", which stands for all of them.
ENV NODE_ENV=production SEED=cluster:4001 LISTEN=[::]:4001 RPCNET_ADMIN=[::]:9700 HTTP_HOST=::
# Not npm start, which would keep SIGTERM from the node.
ENTRYPOINT ["node"]
CMD ["dist/worker.js"]
