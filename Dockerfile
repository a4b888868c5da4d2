# The harness with Redis, and with Valkey where there is a wheel of it, for machines without Python:
#
#     docker build --tag harness .
#     docker run --rm --volume "$PWD/results:/work/results" harness run --nemesis partition
#
# and for containers of an engine in a virtual machine, whose links nft and tc cut, see docs/reference/environments.md.
FROM python:3.15-bookworm AS build
COPY . /harness
RUN pip wheel --no-deps --wheel-dir /wheels /harness

FROM python:3.15-slim-bookworm
RUN apt-get update \
 && apt-get install --yes --no-install-recommends redis-server nftables iproute2 \
 && rm -rf /var/lib/apt/lists/*
COPY --from=build /wheels /wheels
RUN pip install --no-cache-dir /wheels/*.whl && rm -r /wheels
WORKDIR /work
ENTRYPOINT ["harness"]
