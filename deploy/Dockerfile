# From the top of the repository: docker build -t redquorum:0.5.0 -f deploy/Dockerfile .

FROM rust:1.100-trixie AS build
WORKDIR /src
COPY . .
RUN cargo install --locked --path cli --root /usr/local

FROM debian:trixie-slim
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /usr/local/bin/redquorum /usr/local/bin/
USER 65532:65532
ENTRYPOINT ["redquorum"]
CMD ["--help"]
