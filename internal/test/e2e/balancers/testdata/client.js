// See startClient in clients_test.go.
const http = require("node:http");
const { text } = require("node:stream/consumers");

const [addr, ...queries] = process.argv.slice(2);
const body = Buffer.alloc(1000);
let running = true;
process.stdin.on("end", () => (running = false)).resume();

function post(url, agent, expect) {
  return new Promise((resolve, reject) => {
    const headers = { "Content-Length": body.length, ...(expect && { Expect: "100-continue" }) };
    const request = http.request(url, { method: "POST", agent, headers, timeout: 30_000 }, resolve);
    request.on("error", reject).on("timeout", () => request.destroy(new Error("timeout")));
    if (expect) {
      request.on("continue", () => request.end(body));
    } else {
      request.end(body);
    }
  });
}

queries.forEach(async (query, i) => {
  const agent = new http.Agent({ keepAlive: true, maxSockets: 1 });
  for (let n = 0; running; n++) {
    const id = `node-${i + 1}-${n}`;
    const url = `http://${addr}/rooms/${n % 100}/?id=${id}&${query}`;
    try {
      const response = await post(url, agent, query.includes("expect"));
      console.log(`${id} ${response.statusCode} ${(await text(response)).trim()}`);
    } catch (error) {
      console.log(`${id} ${error}`);
    }
  }
});
