// Runs one underlay in its own process: `node child.js OPTIONS`. It prints its view as a line of JSON after each
// change.
import { silentLogger } from '../../../../../src/base/logging.ts'
import { systemClock, systemRandom } from '../../../../../src/base/time/clock.ts'
import { UnderlayDriver } from '../../../../../src/cluster/underlay/index.ts'

const host = new UnderlayDriver({
  clusterName: 'test',
  host: '127.0.0.1',
  port: 0,
  advertise: null,
  seeds: [],
  expect: 0,
  secrets: [],
  insecure: false,
  mutualTls: false,
  metadata: new Map(),
  userData: false,
  dissolve: async () => true,
  fatal: (error) => fail(error),
  log: silentLogger,
  clock: systemClock,
  random: systemRandom,
  ...JSON.parse(process.argv[2]),
})
const keepAlive = setInterval(() => {}, 60_000)
let notice = 'start'
function show() {
  const members = Object.fromEntries(host.members().map(({ id, state }) => [id, state]))
  const view = { notice, cluster: host.cluster?.id ?? null, address: host.self.address, members }
  process.stdout.write(`${JSON.stringify(view)}\n`)
}
function fail(error) {
  process.stderr.write(`${error.stack}\n`)
  process.exit(1)
}
host.on((event) => {
  notice = [event.type, event.host?.id, event.by === undefined ? '' : `by ${event.by}`].filter(Boolean).join(' ')
  show()
})
process.on('SIGTERM', async () => {
  await host.stop()
  clearInterval(keepAlive)
})
// SIGUSR2 blocks the event loop for 3 s.
process.on('SIGUSR2', () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3_000))
await host.start().catch(fail)
show()
