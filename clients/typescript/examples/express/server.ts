/** Starts the web server on PORT: `node dist/express/server.js`. */
import type { AddressInfo } from "node:net";

import { web } from "./routes.js";

const server = web.listen(Number(process.env.PORT ?? 3000), "127.0.0.1", (error) => {
  if (error) throw error;
  console.log(`listening on http://127.0.0.1:${(server.address() as AddressInfo).port}`);
});
process.on("SIGTERM", () => server.close());
