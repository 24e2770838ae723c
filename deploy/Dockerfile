# Build it in the repository's root: docker build -f deploy/Dockerfile -t phxqueue:local .
FROM rust:1-slim-bookworm AS rust

FROM node:26-bookworm AS build
COPY --from=rust /usr/local/cargo /usr/local/cargo
COPY --from=rust /usr/local/rustup /usr/local/rustup
ENV CARGO_HOME=/usr/local/cargo RUSTUP_HOME=/usr/local/rustup PATH=/usr/local/cargo/bin:$PATH
WORKDIR /build
COPY . .
RUN npm ci --ignore-scripts
RUN npm pack && tar -xzf phxqueue-*.tgz
# npm pack has compiled the addon, unless Rust is unusable. This command fails in that case.
RUN node scripts/build/native.mjs --required
# `phxqueue relay` needs pg, an optional peer dependency. The image gets the version of the lock file.
RUN cd package && npm pkg set dependencies.pg="$(node -p 'require("./package.json").devDependencies.pg')"
RUN cd package && npm pkg delete devDependencies.pg
RUN cp package-lock.json .npmrc package && cd package && npm ci --omit=dev --ignore-scripts

FROM node:26-bookworm-slim
COPY --from=build /build/package /opt/phxqueue
RUN install -d -o 1000 -g 1000 -m 700 /var/lib/phxqueue
# On this address, the server needs API keys, and refuses to start without TLS or --behind-tls-proxy.
ENV PATH=/opt/phxqueue/bin:$PATH PHXQUEUE_DATA=/var/lib/phxqueue PHXQUEUE_LISTEN=0.0.0.0:7400
USER 1000:1000
VOLUME /var/lib/phxqueue
EXPOSE 7400 7401
ENTRYPOINT ["phxqueue"]
CMD ["serve"]
