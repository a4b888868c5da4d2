// Sends only transactions to a cluster.
const { createCluster } = require("redis");
const { addresses, countError, serve } = require("./service.cjs");

const rootNodes = addresses("REDIS_CLUSTER_NODES").map((socket) => ({ socket }));
const cluster = createCluster({ rootNodes }).on("error", countError);
cluster.connect().then(() => {
  serve("committed", (number) =>
    cluster.multi().set(`{shop}:order:${number}`, "paid").incr("{shop}:orders").exec(),
  );
});
