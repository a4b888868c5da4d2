// Stores prices, announces them on a channel, and subscribes to that channel.
const { createClient } = require("redis");
const { count, countError, serve } = require("./service.cjs");

async function main() {
  const publisher = createClient({ url: process.env.REDIS_URL }).on("error", countError);
  const subscriber = publisher.duplicate().on("error", countError);
  await Promise.all([publisher.connect(), subscriber.connect()]);
  await subscriber.subscribe("prices", () => count("received"));
  serve("published", async (number) => {
    await publisher.set("price", String(number));
    await publisher.publish("prices", String(number));
  });
}

main();
