/** The `users` benchmark: creates, lists, logs in and exports many devices, and watches the nodes meanwhile. */

import { execFile } from 'node:child_process'
import { createReadStream } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'
import type { Command } from 'commander'
import { disconnectPacket } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'
import { flockmqProgram } from '../../harness/brokers/flockmq.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { getPage } from '../../harness/http.ts'
import { formatNumber, table } from '../../harness/report.ts'

interface Load {
  users: number
  nodes: number
  logins: number
}

const LOGIN_CONCURRENCY = 16
const SCRAPE_MS = 1_000

export function usersCommand(program: Command): void {
  program
    .command('users')
    .description(
      "create devices with generated secrets, then list, log in and export them, with the nodes' event loop delay and memory",
    )
    .option('--users <n>', 'number of users', Number, 1_000_000)
    .option('--nodes <n>', 'number of nodes', Number, 3)
    .option('--logins <n>', 'number of users that log in', Number, 2_000)
    .action(async (load: Load) => void process.stdout.write(`${await measure(load)}\n`))
}

async function measure({ users, nodes, logins }: Load): Promise<string> {
  const flock = await LocalCluster.start({ nodes, set: ['plugins.auth=builtin', 'api.insecure=true'], nodeOptions: [] })
  try {
    const { host, apiPort, directory } = flock.nodes[0]!.target
    const api = `http://${host}:${apiPort}`
    const file = join(directory!, 'users.csv')
    const step = Math.ceil(users / logins)
    const secrets = join(directory!, 'secrets.csv')
    await writeFile(file, csvOf(users))
    const cli = async (...words: string[]) => {
      const command = [flockmqProgram(), ...words, '--api', api, '--json']
      return JSON.parse((await promisify(execFile)(process.execPath, command)).stdout)
    }
    await cli('roles', 'set', 'device', 'allow both devices/%u/#')
    const rows = [
      await phase(flock, 'idle', 0, () => new Promise((resolve) => setTimeout(resolve, 2 * SCRAPE_MS, 0))),
      await phase(
        flock,
        'create',
        users,
        async () => (await cli('users', 'import', file, '--generate', secrets)).generated,
      ),
      await phase(flock, 'list', users, () => listAll(api)),
    ]
    const sample = await sampleOf(secrets, step)
    rows.push(
      await phase(flock, 'log in', Math.ceil(users / step), () => logIn(flock, sample)),
      await phase(flock, 'export', users, async () => (await cli('users', 'export', file)).exported),
    )
    return table(['phase', 'users', 'seconds', 'users/s', 'loop p99 ms', 'loop max ms', 'heap MiB', 'RSS MiB'], rows)
  } finally {
    await flock.stop()
  }
}

/** Runs one phase. Each metric is the highest value that any node reported in a scrape during it. */
async function phase(flock: LocalCluster, name: string, expected: number, run: () => Promise<number>) {
  const peaks = [
    { series: /^flockmq_event_loop_delay_seconds\{.*quantile="0\.99".* (\S+)$/m, scale: 1000, value: 0 },
    { series: /^flockmq_event_loop_delay_seconds\{.*quantile="1".* (\S+)$/m, scale: 1000, value: 0 },
    { series: /^\w*heap\w*_used_bytes\b.* (\S+)$/m, scale: 2 ** -20, value: 0 },
    { series: /^\w*resident_memory_bytes\b.* (\S+)$/m, scale: 2 ** -20, value: 0 },
  ]
  const scrape = async () => {
    for (const page of await flock.metricPages()) {
      for (const peak of peaks) peak.value = Math.max(peak.value, Number(peak.series.exec(page)?.[1]) * peak.scale)
    }
  }
  // The delay covers the time since the previous scrape, so this one starts the period.
  await flock.metricPages()
  const scrapes: Promise<void>[] = []
  const timer = setInterval(() => scrapes.push(scrape()), SCRAPE_MS)
  const began = performance.now()
  const count = await run().finally(() => clearInterval(timer))
  const seconds = (performance.now() - began) / 1000
  await Promise.all([...scrapes, scrape()])
  if (count !== expected) throw new Error(`The phase "${name}" handled ${count} users instead of ${expected}`)
  process.stderr.write(`${name}: ${formatNumber(seconds)} s\n`)
  return [name, ...[count, seconds, count / seconds, ...peaks.map(({ value }) => value)].map((n) => formatNumber(n))]
}

/** Each client id differs from its user's name, so that the nodes have to index it. */
function* csvOf(users: number): Generator<string> {
  let text = 'name,roles,client_id\n'
  for (let i = 0; i < users; i++) {
    text += `user-${i},device,client-${i}\n`
    if (text.length < 65_536) continue
    yield text
    text = ''
  }
  yield text
}

async function listAll(api: string): Promise<number> {
  let count = 0
  for (let after: string | null = ''; after !== null;) {
    const url: string = `${api}/api/v1/tenants/default/users?limit=1000${after && `&after=${after}`}`
    const page = JSON.parse(String(await getPage(url))) as { users: unknown[]; next: string | null }
    count += page.users.length
    after = page.next
  }
  return count
}

/** Returns every `step`-th line after the header of the file of secrets. */
async function sampleOf(file: string, step: number): Promise<string[]> {
  const sample: string[] = []
  let index = -1
  for await (const line of createInterface(createReadStream(file))) {
    if (index >= 0 && index % step === 0) sample.push(line)
    index++
  }
  return sample
}

async function logIn(flock: LocalCluster, sample: readonly string[]): Promise<number> {
  let count = 0
  const worker = async () => {
    while (count < sample.length) {
      const { host, port } = flock.nodes[count % flock.nodes.length]!.target
      const [username, secret, clientId] = sample[count++]!.split(',') as [string, string, string]
      const password = Buffer.from(secret)
      const link = new Link({ host, port, version: 5, clientId, clean: true, username, password })
      await link.open({})
      await link.close(disconnectPacket)
    }
  }
  await Promise.all(Array.from({ length: LOGIN_CONCURRENCY }, worker))
  return count
}
