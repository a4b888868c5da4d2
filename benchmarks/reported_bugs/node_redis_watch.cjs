// Two clients sell numbered tickets with optimistic locking. A number sold twice is a lost update.
const { setTimeout: sleep } = require("node:timers/promises");
const { createClient } = require("@redis/client");

const sold = [];
const logError = (error) => console.log(error.message);

async function sellTicket(client, workMs) {
  await client.watch("ticket");
  const number = Number(await client.get("ticket")) + 1;
  await sleep(workMs);
  await client.multi().set("ticket", String(number)).exec();
  sold.push(number);
  console.log(`damage: ${sold.length - new Set(sold).size} of ${sold.length} updates were lost`);
}

async function keepSelling(workMs) {
  const client = createClient({ url: process.env.REDIS_URL }).on("error", logError);
  await client.connect();
  for (;;) await sellTicket(client, workMs).catch(logError);
}

keepSelling(150);
keepSelling(400);
